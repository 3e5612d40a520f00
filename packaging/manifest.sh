#!/usr/bin/env bash
# manifest.sh CHART ARCH: prints the chart with its default values as one file for `kubectl apply`, for nodes of the architecture ARCH.
#
# REGISTRY is the registry of the images. The default is localhost, as in the chart.
set -euo pipefail
# shellcheck source=packaging/lib.sh
. "$(dirname "$(readlink -f "$0")")/lib.sh"
[ $# = 2 ] || { echo "usage: manifest.sh CHART ARCH" >&2; exit 2; }

cat <<'YAML'
# Sluice for `kubectl apply`. This file has no CA, because everyone who downloads it would have the key.
# The pods start after you create one:
#
#   openssl req -x509 -newkey ed25519 -nodes -days 3650 -subj /CN=sluice-ca -keyout ca.key -out ca.crt
#   kubectl create secret generic sluice-ca --from-file=ca.crt --from-file=ca.key --namespace sluice-system
#   kubectl create configmap sluice-ca --from-file=ca.crt --namespace sluice-system
apiVersion: v1
kind: Namespace
metadata:
  name: sluice-system
  labels: {pod-security.kubernetes.io/enforce: privileged}
YAML

# kubectl would start the hooks at once, and the uninstall hook detaches every node.
# awk removes the ConfigMap with the placeholder certificate, so that a later apply leaves the user's ConfigMap alone.
run_helm template sluice "$1" --namespace sluice-system --kube-version 1.33.0 --no-hooks \
  --set ca.existingSecret=sluice-ca --set ca.certificate=placeholder --set "image.registry=${REGISTRY:-localhost}" \
  --set 'commonLabels.app\.kubernetes\.io/managed-by=kubectl' \
  --set "agent.nodeSelector.kubernetes\.io/arch=$2" --set "operator.nodeSelector.kubernetes\.io/arch=$2" |
  awk '/^---$/ {next} /^# Source: / {skip = /templates\/ca\.yaml$/; if (!skip) print "---"; next} !skip'
