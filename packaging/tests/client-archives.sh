#!/usr/bin/env bash
# client-archives.sh DIST: checks the tarballs for macOS and Windows, and runs the Windows program under Wine.
set -euo pipefail
shopt -s nullglob
here=$(dirname "$(readlink -f "$0")")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

fail() { echo "FAILED: $*" >&2; exit 1; }

# expect_mach_o PROGRAM CPU-TYPE
expect_mach_o() { [ "$(od -An -N8 -tx4 "$1")" = " feedfacf $2" ] || fail "$1 is not a Mach-O file for its architecture"; }

"$here/krew.sh" "$1" "$scratch"
clients=("$scratch"/kubectl-sluice-*)
[ ${#clients[@]} -gt 0 ] || fail "the krew manifest lists no client"
for client in "${clients[@]}"; do
  for component in Sluice libpcap tokio; do
    grep -q "^$component " "$client/NOTICES.txt" || fail "$client has no licence notice for $component"
  done
  case $client in
    *-darwin-arm64) expect_mach_o "$client/bin/kubectl-sluice" 0100000c ;;
    *-darwin-amd64) expect_mach_o "$client/bin/kubectl-sluice" 01000007 ;;
    *) "$here/client.sh" "$scratch"/sluice-*/bin/kubectl-sluice "$client/bin/kubectl-sluice.exe" ;;
  esac
  echo "ok: ${client##*/}"
done
