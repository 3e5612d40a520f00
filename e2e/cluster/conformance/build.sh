#!/usr/bin/env bash
# Builds the network tests of the Kubernetes e2e suite and the image of their pods, unless the cache has them.
# Prints the directory with e2e.test and agnhost.tar.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
# shellcheck source=/dev/null
. "$here/../lib.sh"
out=$CACHE/conformance-$(cat "$SRC/go.sum" "$here"/{build.sh,registries.yaml,suite_test.go} | sha256sum | cut -c1-12)

compile() {
  # The suite needs a few modules that the cluster does not. Go adds them to a copy of the module files, because a change
  # of go.sum rebuilds the cluster's binaries. The versions are those that k8s.io/kubernetes requires.
  cp "$SRC"/go.{mod,sum} "$scratch/"
  # The compiler settings are those of binaries.sh, so that both builds share Go's cache.
  local flags=(-mod=mod -modfile="$scratch/go.mod" -trimpath -gcflags=all=-dwarf=false -ldflags="-s -w")
  export CGO_ENABLED=0 GOGC=off GOMEMLIMIT=2GiB
  go -C "$SRC" test -c -vet=off "${flags[@]}" -o "$scratch/e2e.test" ./conformance
  go -C "$SRC" build "${flags[@]}" -o "$scratch/agnhost" k8s.io/kubernetes/test/images/agnhost
}

# The tests run sh, curl, nc and wget in their pods. The image takes them from this machine, with their libraries.
make_image() {
  local name pair source files=("$scratch/agnhost=/agnhost" "$scratch/wgetrc=/etc/wgetrc")
  # The tests expect wget to give up after one timeout.
  echo "tries = 1" >"$scratch/wgetrc"
  for pair in dash=sh curl=curl nc.openbsd=nc wget=wget; do
    source=$(command -v "${pair%=*}") || die "${pair%=*} is missing: run ./setup.sh conformance"
    files+=("$source=/bin/${pair#*=}")
    mapfile -t -O ${#files[@]} files < <(ldd "$source" 2>/dev/null | sed -n 's,^[^/]*\(/[^ ]*\) (0x.*,\1=\1,p')
  done
  # AgnhostPrev is listed too, and has a lower version.
  name=$(KUBE_TEST_REPO_LIST=$here/registries.yaml "$scratch/e2e.test" --list-images | grep ^localhost/agnhost: | sort -V | tail -n 1)
  "$SRC/mkimage.py" "$scratch/agnhost.tar" "$name" /agnhost "${files[@]}"
}

mkdir -p "$CACHE"
exec 9>"$CACHE/.conformance.lock" && flock 9
if [ ! -d "$out" ]; then
  say "building the Kubernetes e2e suite and agnhost (several minutes, once)"
  scratch=$(mktemp -d "$out.XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
  compile >&2
  make_image
  rm "$scratch"/{agnhost,wgetrc,go.mod,go.sum}
  mv "$scratch" "$out"
fi
echo "$out"
