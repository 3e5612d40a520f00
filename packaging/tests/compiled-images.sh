#!/usr/bin/env bash
# compiled-images.sh OUT ARCH…: lets buildah compile the Dockerfile in a fresh clone, on a base image from debootstrap, and runs each program.
#
# The images and their programs go to OUT/ARCH. OUT also keeps buildah's storage and caches. PROFILE is the Dockerfile's argument.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
# shellcheck source=packaging/lib.sh
. "$here/../lib.sh"
[ $# -ge 2 ] || { echo "usage: compiled-images.sh OUT ARCH..." >&2; exit 2; }
out=$(readlink -m "$1") version=$(workspace_field version)
mkdir -p "$out/caches"
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

fail() { echo "FAILED: $*" >&2; exit 1; }

buildah() {
  BUILDAH_ISOLATION=chroot TMPDIR=$out/caches \
    unshare --mount buildah --root "$out/storage" --runroot "$out/run" --storage-driver overlay "$@"
}

# import_image NAME SOURCE DESTINATION
import_image() {
  local container
  container=$(buildah from scratch)
  buildah copy --quiet "$container" "$2" "$3"
  buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    --env={SSL_CERT_FILE,CURL_CA_BUNDLE}=/etc/ssl/certs/ca-certificates.crt "$container"
  buildah commit --quiet --rm "$container" "$1" >/dev/null
}

# test_image ARCH STAGE PROGRAM
test_image() {
  local image=localhost/$3:$version archive=$out/$1/$2.tar program=$out/$1/$3
  buildah build --layers --pull-never --platform "linux/$1" --target "$2" --tag "$image" ${PROFILE:+--build-arg "PROFILE=$PROFILE"} \
    --build-arg "BUILDPLATFORM=linux/$(native_architecture)" \
    --build-arg BASE=localhost/debian --build-arg RUST=localhost/rust --build-arg MICROMAMBA=localhost/micromamba "$scratch/clone"
  [ "$(buildah inspect --type image --format '{{.OCIv1.Architecture}}' "$image")" = "$1" ] || fail "$2 is not marked as $1"
  buildah push --quiet "$image" "docker-archive:$archive:$image"
  tar --extract --to-stdout --wildcards --exclude '*/layer.tar' --file "$archive" '*.tar' |
    tar --extract --ignore-zeros --directory "$out/$1"
  [ "$(architecture "$program")" = "$1" ] || fail "$3 is not compiled for $1"
  is_static "$program" || fail "$3 is not static"
  [ "$(run_program "$program" --version)" = "$3 $version" ] || fail "$3 does not run"
  mv "$out/$1/licenses/NOTICES.txt" "$out/$1/"
  grep -q '^glibc ' "$out/$1/NOTICES.txt" || fail "$2 has no licence notices"
}

if ! buildah inspect --type image localhost/debian >/dev/null 2>&1; then
  import_image localhost/micromamba "$(readlink -f "$(command -v micromamba)")" /bin/micromamba
  "$here/copy-rust.sh" "$scratch/rust/rustup" "$scratch/rust/cargo"
  import_image localhost/rust "$scratch/rust" /usr/local
  "$here/debian-root.sh" "$scratch/root"
  import_image localhost/debian "$scratch/root" /
fi
git clone --quiet "$CHECKOUT" "$scratch/clone"
for arch in "${@:2}"; do
  rm -rf "${out:?}/$arch"
  mkdir "$out/$arch"
  test_image "$arch" operator sluice-operator
  test_image "$arch" agent sluice-agent
  test_image "$arch" cli kubectl-sluice
  echo "ok: the Dockerfile compiles three images for $arch"
done
