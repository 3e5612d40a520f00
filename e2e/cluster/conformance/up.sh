#!/usr/bin/env bash
# Starts a cluster with Sluice and a client for the conformance tests.
# Usage: up.sh PROGRAMS CHART AGNHOST-TAR [OPTION OF ../up.sh]...
#
# The client is one router away from the nodes, because one test takes every source in the nodes' /16 for a masqueraded one.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/../lib.sh"
[ $# -ge 3 ] || die "usage: conformance/up.sh PROGRAMS CHART AGNHOST-TAR [OPTION OF ../up.sh]..."
programs=$1 chart=$2 agnhost=$3
shift 3
nodes=(node-a node-b node-c)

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
"$SRC/client.sh"
install_chart
echo "KUBECONFIG=$STATE/pki/root.kubeconfig"
echo "KUBECTL=$BIN/kubectl"
echo "NODES=${#nodes[@]}"
