#!/usr/bin/env bash
# check.sh SCHEMAS CHART: checks the Helm values and both overlays without a cluster or a network.
# SCHEMAS is the folder with the release's JSON schemas, and CHART is its packaged chart.
set -euo pipefail
schemas=${1:?usage: check.sh SCHEMAS CHART}
chart=${2:?usage: check.sh SCHEMAS CHART}
root=$(dirname "$0")

helm template sluice "$chart" --kube-version 1.33.0 --values "$root/sluice/values.yaml" >/dev/null

for overlay in "$root"/policies/{staging,production}; do
  rendered=$(kubectl kustomize "$overlay")
  kubeconform -summary -skip ConfigMap -schema-location "$schemas/{{.ResourceKind}}_{{.ResourceAPIVersion}}.json" <<<"$rendered"
  kubectl sluice lint -f - --fleet "$root/sluice/values.yaml" <<<"$rendered"
  kubectl sluice test -f - --fleet "$root/sluice/values.yaml" "$overlay/tests.yaml" <<<"$rendered"
done
