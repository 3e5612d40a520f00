#!/usr/bin/env bash
# Runs the test cluster in a guest with Debian 12's kernel, systemd and cgroup v2.
#
#   cluster.sh            one node with a pod, before and after a reboot of the node
#   cluster.sh PROGRAMS   the whole cluster of `make demo-cluster`, which is slow without ACCEL=kvm
set -euo pipefail
self=$(readlink -f "$0")
library=$(dirname "$self")/../cluster/lib.sh
# shellcheck source=/dev/null
. "$library"

# containerd cannot mount its overlays on the guest's root, which is an overlay too.
move_cache_to_memory() {
  local original=$BIN
  export SLUICE_CACHE=/mnt/sluice-cache
  mount --mkdir -t tmpfs -o size=80% tmpfs "$SLUICE_CACHE"
  # shellcheck source=/dev/null
  . "$library"
  mkdir -p "$BIN"
  find "$original" -mindepth 1 -maxdepth 1 ! -name image-stores -exec cp -a -t "$BIN" {} +
}

kubelet_log() { echo "$STATE/nodes/node-a/root/var/log/kubelet.log"; }

pod_answers() { in_netns "$CLUSTER.node-a" curl -fsS --max-time 5 "$1"; }

run_pod() {
  local address
  "$SRC/web-image.sh" /run/web.tar
  "$SRC/up.sh" --image /run/web.tar node-a
  await_start "the controllers" true "$SRC/k" get serviceaccount default
  "$SRC/k" run web --image localhost/web:1 --port 8080 --expose
  address=$("$SRC/k" get service web --output 'jsonpath={.spec.clusterIP}'):8080
  await_start "the pod" kubelet_log pod_answers "$address"
  "$SRC/k" get nodes,pods --output wide
  # systemd applies its own settings to the cgroup tree again.
  systemctl daemon-reload
  "$SRC/node.sh" stop node-a
  "$SRC/node.sh" start node-a
  await_start "the pod" kubelet_log pod_answers "$address"
}

if [[ $HOSTNAME != guest || ! -d /run/job ]]; then
  [ $# = 0 ] || "$SRC/cached-images.sh" "$1" >/dev/null
  BEFORE_SYSTEMD=true MEMORY=10G TIMEOUT=${TIMEOUT:-3600} exec "$(dirname "$self")/boot.sh" 6.1 \
    env SLUICE_CACHE="$(dirname "$CACHE")" SLUICE_KUBERNETES="$KUBERNETES" "$self" "$@"
fi

[ "$(stat --file-system --format %T /sys/fs/cgroup)" = cgroup2fs ] || die "the guest does not use cgroup v2"
move_cache_to_memory
if [ $# = 0 ]; then run_pod; else "$SRC/demo/up.sh" "$1"; fi
"$SRC/down.sh"
! compgen -G "/sys/fs/cgroup/$CLUSTER.*" || die "these cgroups were not removed"
echo "ok: the cluster runs on Linux $(uname -r) with cgroup v2"
