#!/usr/bin/env bash
# Starts the cluster of `make demo-cluster`: three nodes with Sluice, a Service and a client.
# Usage: up.sh [--owner PID] PROGRAMS
set -euo pipefail
export CLUSTER=${CLUSTER:-sluice-demo}
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/../lib.sh"
owner=()
[ "${1:-}" != --owner ] || { owner=("$1" "$2"); shift 2; }
[[ $# = 1 && $1 != -* ]] || die "usage: demo/up.sh [--owner PID] PROGRAMS"
[ -x "$1/sluice-agent" ] || die "$1 has no sluice-agent: name the directory with the built programs, or run make demo-cluster"
programs=$(readlink -f "$1")

step() { printf '==> [%3d s] %s\n' "$SECONDS" "$*" >&2; }

# A reboot removes the namespaces but leaves the state, which ../up.sh then replaces.
if [ -e "/run/netns/$CONTROL_PLANE" ]; then
  step "the demo cluster is already running: remove it with make demo-cluster-down"
  cat "$SRC/demo/welcome.txt" >&2
  exit
fi

as_root=$(readlink -f "$SRC/../scripts/as-root.sh")
if [ "$(id -u)" != 0 ]; then
  # These outlive the cluster, so they must belong to the user.
  mkdir -p "$CACHE/state"
  "$SRC/cached-images.sh" "$programs" >/dev/null
  exec "$as_root" "$0" "${owner[@]}" "$programs"
fi

# add_command NAME WORD...: writes a command for the PATH that env.sh prints.
add_command() {
  printf '#!/usr/bin/env bash\nexec %s"$@"\n' "$(printf '%q ' "${@:2}")" >"$STATE/bin/$1"
  chmod +x "$STATE/bin/$1"
}

add_commands() {
  mkdir "$STATE/bin"
  ln -s "$BIN/kubectl" "$BIN/helm" "$programs/kubectl-sluice" "$STATE/bin/"
  # The client cannot reach the host's HTTP proxy.
  add_command client "$as_root" env no_proxy='*' NO_PROXY='*' nsenter "--net=/run/netns/$CLUSTER.client"
  add_command router "$as_root" nsenter "--net=/run/netns/$CONTROL_PLANE"
  add_command install-traefik "$as_root" env "CLUSTER=$CLUSTER" "$SRC/demo/traefik.sh"
  add_command flood "$STATE/bin/client" "$programs/demo" flood --cluster "$CLUSTER"
}

# The router forwards packets from forged sources, and their replies vanish, as on the internet.
connect_client() {
  "$SRC/client.sh"
  in_netns "$CONTROL_PLANE" sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.v-client.rp_filter=0
  ip -n "$CONTROL_PLANE" route add blackhole 100.64.0.0/10
}

pod_logs() { printf '%s\n' "$STATE"/nodes/*/root/var/log/pods/*/*/*.log; }

# has_rolled_out NAMESPACE WORKLOADS
has_rolled_out() {
  kubectl rollout status --namespace "$1" "$2" --timeout 10s && return
  kubectl get events,pods --namespace "$1"
  return 1
}

service_answers() {
  kubectl wait service/web --for condition=sluice.dev/Ready --timeout 10s && client curl -sS --max-time 2 172.30.0.200 && return
  kubectl get service/web --output 'jsonpath={.status.conditions[*].message}'
  return 1
}

scratch=$(mktemp -d)
trap 'say "startup did not finish: removing the partial cluster"; rm -rf "$scratch"; dismantle' EXIT
trap 'exit 130' INT TERM
step "building the images"
cached=$("$SRC/cached-images.sh" "$programs")
"$SRC/web-image.sh" "$scratch/web.tar"
images=()
for image in "$cached"/*.tar; do images+=(--image "$image"); done

step "starting Kubernetes with three nodes"
"$SRC/up.sh" "${owner[@]}" "${images[@]}" node-a node-b node-c >/dev/null
"$SRC/load.sh" "$scratch/web.tar" 2>"$scratch/load.log" || die "$(cat "$scratch/load.log")"
connect_client
add_commands
eval "$("$SRC/demo/env.sh")"

step "installing the Helm chart"
helm install sluice "$SRC/../../charts/sluice" --namespace sluice-system --create-namespace --values "$SRC/demo/values.yaml" >/dev/null
await_start Sluice pod_logs has_rolled_out sluice-system deployments,daemonsets

step "exposing a web server"
kubectl apply -f "$SRC/demo/web.yaml" >/dev/null
await_start "the web server" pod_logs has_rolled_out default deployment/web
await_start "the Service" pod_logs service_answers

if [ -n "${SUDO_UID:-}" ]; then chown -R "$SUDO_UID" "$KUBECONFIG" "$KUBECACHEDIR"; fi
trap 'rm -rf "$scratch"' EXIT
step "ready"
echo "KUBECONFIG=$KUBECONFIG"
cat "$SRC/demo/welcome.txt" >&2
