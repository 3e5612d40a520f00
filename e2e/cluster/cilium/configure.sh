#!/usr/bin/env bash
# Prepares a cluster for Cilium as its Helm chart and its operator would. Usage: configure.sh [KEY=VALUE]...
#
# The keys are those of the ConfigMap cilium-config. Each becomes a file in STATE/cilium, from which the agents read it.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/../lib.sh"

settings=(ipam=kubernetes identity-allocation-mode=crd bpf-map-dynamic-size-ratio=0.001 routing-mode=tunnel mesh-auth-enabled=false)
for feature in ipv6 l7-proxy hubble gops endpoint-health-checking drift-checker dynamic-config; do
  settings+=("enable-$feature=false")
done
if [ "$(proxy_mode)" = none ]; then settings+=(kube-proxy-replacement=true); else settings+=(kube-proxy-replacement=false); fi
case " $* " in *" routing-mode=native "*)
  settings+=(auto-direct-node-routes=true ipv4-native-routing-cidr=10.244.0.0/16)
esac

mkdir -p "$STATE/cilium"
for setting in "${settings[@]}" "$@"; do
  [[ $setting =~ ^[a-z0-9-]+= ]] || die "--cilium $setting: write KEY=VALUE, such as routing-mode=native"
  printf %s "${setting#*=}" >"$STATE/cilium/${setting%%=*}"
done
"$SRC/k" create --recursive --filename "$CILIUM/crds" >/dev/null
await 20 "$SRC/k" get namespace kube-system
"$SRC/k" create configmap cilium-config --namespace kube-system --from-file "$STATE/cilium" >/dev/null
