#!/usr/bin/env bash
# dockerfile.sh BIN: builds each stage of the Dockerfile with buildah from the programs in the directory BIN, and runs it.
# A dynamically linked program, such as a debug build, runs with this machine's libraries mounted.
set -euo pipefail
checkout=$(dirname "$(readlink -f "$0")")/../..
bin=$1
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
context=$scratch/context
programs=$context/target/x86_64-unknown-linux-gnu/release

fail() { echo "FAILED: $*" >&2; exit 1; }

# Private storage and chroot isolation need no daemon, overlay mount or cgroup.
export BUILDAH_ISOLATION=chroot
buildah() { command buildah --root "$scratch/storage" --runroot "$scratch/run" --storage-driver vfs "$@"; }

# test_stage STAGE PROGRAM USER
test_stage() {
  local config container libraries=()
  buildah build --quiet --pull-never --build-arg "BIN=${programs#"$context"/}" --target "$1" --tag "$2" "$context" >/dev/null
  config=$(buildah inspect --type image --format '{{.OCIv1.Config.Entrypoint}} {{.OCIv1.Config.User}}' "$2")
  [ "$config" = "[/$2] $3" ] || fail "$1 has the entry point and user '$config'"
  if [[ $(readelf --program-headers "$programs/$2") = *INTERP* ]]; then
    for directory in /lib /lib64; do [ ! -e $directory ] || libraries+=(--volume "$(readlink -f $directory):$directory:ro"); done
  fi
  container=$(buildah from --pull-never "$2")
  buildah run "${libraries[@]}" "$container" -- "/$2" --version | grep "^$2 " || fail "$1 does not run"
  cmp "$programs/NOTICES.txt" "$(buildah mount "$container")/licenses/NOTICES.txt" || fail "$1 has no licence notices"
}

# Copies the whole context into an image, which must then contain only the programs and their notices.
test_dockerignore() {
  local root files
  mkdir "$programs/deps"
  touch "$programs/deps/library.rlib" "$programs/demo" "$context/ca.key"
  printf 'FROM scratch\nCOPY . /\n' >"$scratch/everything"
  buildah build --quiet --file "$scratch/everything" --tag everything "$context" >/dev/null
  root=$(buildah mount "$(buildah from --pull-never everything)")
  files=$(find "$root" -type f -printf '%f\n' | LC_ALL=C sort | xargs)
  [ "$files" = "NOTICES.txt kubectl-sluice sluice-agent sluice-operator" ] || fail ".dockerignore admits: $files"
}

mkdir -p "$programs"
cp "$checkout"/{Dockerfile,.dockerignore} "$context"
for program in sluice-operator sluice-agent kubectl-sluice; do strip -o "$programs/$program" "$bin/$program"; done
"$checkout/packaging/notices.py" "$programs/NOTICES.txt"

test_stage operator sluice-operator 65532:65532
test_stage agent sluice-agent ""
test_stage cli kubectl-sluice 65532:65532
test_dockerignore
echo "ok: buildah builds and runs the three images"
