#!/usr/bin/env bash
# krew.sh DIST OUT: checks every platform of the krew manifest in DIST, and unpacks its tarball into the directory OUT.
set -euo pipefail

fail() { echo "FAILED: $*" >&2; exit 1; }

(cd "$1" && sha256sum --check --quiet SHA256SUMS)
uris=$(grep -oP 'uri: \K.*' "$1/sluice.yaml")
for uri in $uris; do
  tarball=$1/${uri##*/}
  grep -A 1 -F "uri: $uri" "$1/sluice.yaml" | grep -qF "sha256: \"$(sha256sum <"$tarball" | cut -d' ' -f1)\"" ||
    fail "the krew manifest has a wrong checksum for $tarball"
  tar --extract --file "$tarball" --directory "$2"
done
files=$(grep -oP 'from: \K[^,]+' "$1/sluice.yaml")
for file in $files; do [ -f "$2/$file" ] || fail "the krew manifest names $file, which the tarball lacks"; done
