#!/usr/bin/env bash
# manifest.sh CHART ARCH [volume]: prints the chart as one file for `kubectl apply`, for nodes of the architecture ARCH.
#
# With `volume`, the operator is a StatefulSet. An installation that has one needs this form: kubectl would leave the StatefulSet
# running, beside a Deployment without its stored state.
# REGISTRY is the registry of the images. The default is localhost, as in the chart.
set -euo pipefail
# shellcheck source=packaging/lib.sh
. "$(dirname "$(readlink -f "$0")")/lib.sh"
case $#${3:-} in
  2) has_volume=false ;;
  3volume) has_volume=true ;;
  *) echo "usage: manifest.sh CHART ARCH [volume]" >&2; exit 2 ;;
esac

cat <<'YAML'
# Sluice for `kubectl apply`.
apiVersion: v1
kind: Namespace
metadata:
  name: sluice-system
  labels: {pod-security.kubernetes.io/enforce: privileged}
YAML

# kubectl would start the hooks at once, and the uninstall hook detaches every node.
run_helm template sluice "$1" --namespace sluice-system --kube-version 1.33.0 --no-hooks \
  --set "operator.persistence.enabled=$has_volume" --set "image.registry=${REGISTRY:-localhost}" \
  --set uninstall.detach=false --set 'commonLabels.app\.kubernetes\.io/managed-by=kubectl' \
  --set "agent.nodeSelector.kubernetes\.io/arch=$2" --set "operator.nodeSelector.kubernetes\.io/arch=$2" |
  sed '/^# Source: /d'
