#!/usr/bin/env bash
# Starts a whole cluster.
# usage: up.sh [--owner PID] [--dual-stack] [--proxy-mode iptables|nftables|none] [--cni ptp|overlay|cilium] [--cilium KEY=VALUE]…
#              [--image TAR]… NODE…
#
# Prints KUBECONFIG=PATH, which reaches the API server from the root namespace. With --owner the cluster goes
# down by itself when that process ends. A cluster of the same name that is already up is taken down first.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/lib.sh"
owner="" images=() dual="" mode=iptables cni=ptp cilium=()
while [ $# -gt 0 ]; do
  case $1 in
    --owner) owner=$2; shift 2 ;;
    --dual-stack) dual=1; shift ;;
    --proxy-mode) mode=$2; shift 2 ;;
    --cni) cni=$2; shift 2 ;;
    --cilium) cilium+=("$2"); shift 2 ;;
    --image) images+=("$2"); shift 2 ;;
    *) break ;;
  esac
done
[ $# -gt 0 ] || die "$(sed -n '3,4s/^# //p' "$0")"
case $mode in iptables | nftables | none) ;; *) die "--proxy-mode $mode: use iptables, nftables or none" ;; esac
case $cni in ptp | overlay | cilium) ;; *) die "--cni $cni: use ptp, overlay or cilium" ;; esac
[ "$cni" = cilium ] || { [ "$mode" != none ] && [ ${#cilium[@]} = 0 ]; } || die "--proxy-mode none and --cilium need --cni cilium"
[ "$cni" = ptp ] || [ -z "$dual" ] || die "--dual-stack needs --cni ptp"
[ "$cni" != cilium ] || [ -d "$CILIUM" ] || die "Cilium is not built: run ./setup.sh cni"
[ "$(id -u)" = 0 ] || die "run as root: nodes are network, mount and process namespaces"
"$SRC/binaries.sh" --there || die "the binaries are not built: run ./setup.sh cluster"

dismantle
trap 'say "taking down what was started"; dismantle' EXIT
trap 'exit 130' INT TERM
from=$EPOCHREALTIME
mkdir -p "$STATE/images" "$STATE/nodes"
[ -z "$dual" ] || touch "$STATE/dual-stack"
echo "$mode" >"$STATE/proxy-mode"
echo "$cni" >"$STATE/cni"
[ -z "$owner" ] || watch_owner "$owner"
# Of two releases they have the same names.
for number in "${!images[@]}"; do
  copy=$STATE/images/$number-$(basename "${images[number]}")
  ln -L "${images[number]}" "$copy" 2>/dev/null || cp "${images[number]}" "$copy"
done
[ ${#images[@]} = 0 ] || "$SRC/image-store.sh"
"$SRC/pki.sh" "$@"
"$SRC/net.sh" "$@"
[ "$cni" != overlay ] || "$SRC/overlay.sh" "$@"
"$SRC/control-plane.sh" start etcd kube-apiserver kube-controller-manager kube-scheduler dns loopback
[ "$cni" != cilium ] || "$SRC/cilium/configure.sh" "${cilium[@]}"
for node in "$@"; do "$SRC/node.sh" start "$node"; done

node_logs() { printf '%s\n' "$STATE"/nodes/*/{init,root/var/log/{containerd,kubelet,cilium}}.log; }

# Cilium takes a node's pod range from its Node, and compiles its programs before the node becomes Ready.
last=10
[ "$cni" != cilium ] || for node in "$@"; do
  last=$((last + 1))
  await_start "node $node" node_logs "$SRC/k" patch node "$node" --patch "{\"spec\": {\"podCIDR\": \"10.244.$last.0/24\"}}"
done

all_ready() {
  local node conditions ready='.status.conditions[?(@.type=="Ready")]'
  for node in "$@"; do ! gone "$(<"$STATE/nodes/$node/pid")" || return 255; done
  conditions=$("$SRC/k" get nodes --output "jsonpath={range .items[*]}{.metadata.name} Ready={$ready.status}: {$ready.message}{'\n'}{end}")
  echo "${conditions:-no node has registered}"
  [ "$(grep -c ' Ready=True' <<<"$conditions")" = $# ]
}
await_start "the nodes" node_logs all_ready "$@"
say "$# nodes Ready after $(since "$from") s"
trap - EXIT
echo "KUBECONFIG=$STATE/pki/root.kubeconfig"
