#!/usr/bin/env bash
# Starts a cluster with Sluice and a client for the conformance tests.
# Usage: up.sh PROGRAMS CHART AGNHOST-TAR [OPTION OF ../up.sh]...
#
# The client is the namespace CLUSTER.client. The control plane's namespace routes between it and the nodes' LAN, because
# one test takes every source in the nodes' /16 for a masqueraded one. No namespace has a route out of the cluster.
# The printed kubeconfig names the API server's own address, so use it only inside the cluster's namespaces.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/../lib.sh"
[ $# -ge 3 ] || die "usage: conformance/up.sh PROGRAMS CHART AGNHOST-TAR [OPTION OF ../up.sh]..."
programs=$1 chart=$2 agnhost=$3
shift 3
nodes=(node-a node-b node-c) client=$CLUSTER.client

connect_client() {
  local host
  ip netns add "$client"
  ip -n "$client" link set lo up
  ip -n "$CONTROL_PLANE" link add v-client type veth peer name eth0 netns "$client"
  ip -n "$CONTROL_PLANE" link set v-client up
  ip -n "$client" link set eth0 up
  ip -n "$CONTROL_PLANE" addr add 198.51.100.1/24 dev v-client
  ip -n "$client" addr add 198.51.100.2/24 dev eth0
  ip -n "$client" route add 172.30.0.0/24 via 198.51.100.1
  if dual_stack; then
    ip -n "$CONTROL_PLANE" addr add 2001:db8::1/64 dev v-client
    ip -n "$client" addr add 2001:db8::2/64 dev eth0 nodad
    ip -n "$client" route add fd00:30::/64 via 2001:db8::1
  fi
  # XDP does not complete offloaded checksums, and a veth receives XDP_TX frames only if it has GRO on.
  for host in "${nodes[@]}" client; do
    in_netns "$CLUSTER.$host" ethtool -K eth0 tx off >/dev/null
    in_netns "$CONTROL_PLANE" ethtool -K "v-$host" tx off gro on >/dev/null
  done
}

install_chart() {
  local prefixes=172.30.0.192/27
  ! dual_stack || prefixes+=,fd00:30::1:0/112
  in_netns "$CONTROL_PLANE" "$BIN/helm" --kubeconfig "$STATE/pki/admin.kubeconfig" install sluice "$chart" \
    --namespace sluice-system --create-namespace --wait --timeout 5m \
    --set image.pullPolicy=Never,image.tag=conformance,operator.persistence.enabled=false,services.default=true \
    --set "fleet.addressPools[0].name=lan,fleet.addressPools[0].prefixes={$prefixes}" >/dev/null
}

images=$(mktemp -d)
trap 'rm -rf "$images"' EXIT
REGISTRY=localhost TAG=conformance "$SRC/images.py" "$programs" "$images" operator agent >/dev/null
"$SRC/up.sh" "$@" --image "$images/operator.tar" --image "$images/agent.tar" --image "$agnhost" "${nodes[@]}" >/dev/null
connect_client
install_chart
echo "KUBECONFIG=$STATE/pki/admin.kubeconfig"
echo "KUBECTL=$BIN/kubectl"
echo "NODES=${#nodes[@]}"
