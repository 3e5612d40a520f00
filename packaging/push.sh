#!/usr/bin/env bash
# push.sh BIN REGISTRY [OPTION OF skopeo copy]...: builds the three images from the programs in the directory BIN, and pushes them.
#
# TAG is the images' tag. The default is the version.
set -euo pipefail
# shellcheck source=packaging/lib.sh
. "$(dirname "$(readlink -f "$0")")/lib.sh"
[ $# -ge 2 ] || { echo "usage: push.sh BIN REGISTRY [OPTION OF skopeo copy]..." >&2; exit 2; }
export REGISTRY=${2%/} TAG=${TAG:-$(workspace_field version)}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

"$CHECKOUT/e2e/cluster/images.py" "$1" "$scratch" >"$scratch/images"
while read -r archive image _; do
  echo "pushing $image"
  skopeo copy --quiet "${@:3}" "docker-archive:$archive" "docker://$image" </dev/null || {
    echo "push.sh: cannot push $image: if the registry needs credentials, run: skopeo login ${REGISTRY%%/*}" >&2
    exit 1
  }
done <"$scratch/images"
echo "Install the chart with: --set image.registry=$REGISTRY --set-string image.tag=$TAG"
