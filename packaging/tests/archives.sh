#!/usr/bin/env bash
# archives.sh DIST: checks the checksums, the tarball, the krew manifest and the chart in the output of `make dist`.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
helm=$(command -v helm || echo "$here/../../e2e/cluster/helm")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$1"

fail() { echo "FAILED: $*" >&2; exit 1; }

sha256sum --check --quiet SHA256SUMS

tarball=$(basename "$(sed -n 's/^ *uri: //p' sluice.yaml)")
grep -qF "sha256: \"$(sha256sum <"$tarball" | cut -d' ' -f1)\"" sluice.yaml || fail "the krew manifest has a wrong checksum"
tar --extract --file "$tarball" --directory "$scratch"
files=$(grep -oP 'from: \K[^,]+' sluice.yaml)
for file in $files; do [ -f "$scratch/$file" ] || fail "the krew manifest names $file, which the tarball lacks"; done

version=$(sed -n 's/^  version: v//p' sluice.yaml)
bin=$scratch/${tarball%.tar.gz}/bin
for program in kubectl-sluice sluice-operator sluice-agent; do
  headers=$(readelf --wide --program-headers --section-headers --dynamic "$bin/$program")
  ! grep -E 'INTERP|NEEDED' <<<"$headers" || fail "$program is not static"
  ! grep -E '\.symtab|\.debug_info' <<<"$headers" || fail "$program is not stripped"
  [ "$("$bin/$program" --version)" = "$program $version" ] || fail "$program is not version $version"
done
for component in 'Sluice ' 'Debian source package glibc ' 'Debian source package libpcap ' 'tokio ' 'aya-ebpf '; do
  grep -q "^$component" "$bin/../NOTICES.txt" || fail "the tarball has no licence notice for $component"
done
"$here/standalone.sh" "$bin/kubectl-sluice"

"$helm" template sluice "sluice-$version.tgz" --kube-version 1.33.0 >"$scratch/rendered.yaml"
grep -qF "sluice-agent:$version" "$scratch/rendered.yaml" || fail "the chart does not use the images of version $version"
tar --list --file "sluice-$version.tgz" sluice/LICENSE >/dev/null || fail "the chart has no licence"
echo "ok: the tarball, the krew manifest and the chart"
