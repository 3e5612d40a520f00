#!/usr/bin/env bash
# Installs the Gateway API and Traefik, without a Service, in the demo cluster.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/../lib.sh"
tools=$CACHE/../tools
program=$(PATH=$tools/traefik/bin:$PATH command -v traefik) || die "Traefik is missing: run ./setup.sh ingress"
[ -d "$tools/gateway-api" ] || die "the Gateway API is missing: run ./setup.sh ingress"
eval "$("$SRC/demo/env.sh")"

archive=$(mktemp)
trap 'rm -f "$archive"' EXIT
# ldd omits the loader of a position-independent program without libraries, such as conda-forge's.
needed=$(readelf --string-dump=.interp "$program" 2>/dev/null; ldd "$program" 2>/dev/null || true)
mapfile -t libraries < <(grep -o '/[^ ]*' <<<"$needed" | sed 's/.*/&=&/')
"$SRC/mkimage.py" "$archive" localhost/traefik:3 /traefik "$program=/traefik" "${libraries[@]}"
# The image is large, so only the pod's node gets it.
log=$("$SRC/node-exec.sh" node-b /opt/cluster/ctr -n k8s.io images import --snapshotter overlayfs - <"$archive" 2>&1) || die "$log"

log=$(kubectl apply --server-side -f "$tools/gateway-api" 2>&1) || die "$log"
kubectl wait --for=condition=Established crd --all >/dev/null
kubectl apply -f "$SRC/demo/traefik.yaml" >/dev/null
kubectl rollout status deployment/traefik --timeout 2m >/dev/null
echo "Traefik is running"
