#!/usr/bin/env bash
# push.sh BIN: runs `make push` against a registry on loopback in a new network namespace, and pulls the images that the chart names.
set -euo pipefail
# shellcheck source=packaging/lib.sh
. "$(dirname "$(readlink -f "$0")")/../lib.sh"
[ "${2:-}" = isolated ] || exec unshare --net "$0" "$(readlink -f "$1")" isolated
ip link set lo up
registry=127.0.0.1:5000 scratch=$(mktemp -d)
cd "$scratch"

fail() { echo "FAILED: $*" >&2; exit 1; }

echo "{version: 0.1, http: {addr: '$registry'}, storage: {filesystem: {rootdirectory: '$scratch/storage'}}}" >registry.yaml
docker-registry serve registry.yaml >registry.log 2>&1 &
server=$!
trap 'kill $server; rm -rf "$scratch"' EXIT
socat /dev/null "TCP:$registry,retry=100,interval=0.1" || fail "the registry does not start: $(cat registry.log)"

make --directory "$CHECKOUT" push PREBUILT="$1" REGISTRY=$registry/sluice TAG=test SKOPEO=--dest-tls-verify=false >pushed
read -ra values < <(sed -n 's/^Install the chart with: //p' pushed)
mapfile -t images < <(run_helm template "$CHECKOUT/charts/sluice" --kube-version 1.34.0 "${values[@]}" |
  sed -n 's/^ *image: "\?\([^"]*\)"\?$/\1/p' | sort -u)
[ ${#images[@]} = 3 ] || fail "the chart names the images ${images[*]}"
for image in "${images[@]}"; do
  program=$(basename "${image%:*}")
  [[ $image = "$registry"/* ]] || fail "the chart takes $image from another registry"
  skopeo copy --quiet --src-tls-verify=false "docker://$image" "docker-archive:$program.tar"
  tar --extract --to-stdout --wildcards --exclude '*/layer.tar' --file "$program.tar" '*.tar' | tar --extract "$program"
  [ "$(run_program "./$program" --version)" = "$program $(workspace_field version)" ] || fail "$image has another program"
done
echo "ok: make push uploads the three images that the chart names"
