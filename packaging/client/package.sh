#!/usr/bin/env bash
# package.sh DIST CLIENT…: adds a tarball of each client to the output of dist.sh, to its krew manifest and to its checksums.
#
# Each CLIENT is a directory from build.sh, named after its platform. The tarballs get the same download address as the one for Linux.
set -euo pipefail
umask 022
# shellcheck source=packaging/lib.sh
. "$(dirname "$(readlink -f "$0")")/../lib.sh"
[ $# -ge 2 ] || { echo "usage: package.sh DIST CLIENT…" >&2; exit 2; }
dist=$(readlink -f "$1")
shift
DIST_URL=$(grep -m 1 -oP 'uri: \K.*(?=/)' "$dist/sluice.yaml")
export DIST_URL NAME OS ARCH PROGRAM SHA256
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

for client in "$@"; do
  IFS=- read -r OS ARCH <<<"$(basename "$client")"
  NAME=kubectl-sluice-$(workspace_field version)-$OS-$ARCH
  PROGRAM=$(basename "$client"/kubectl-sluice*)
  ! grep -qF "$NAME" "$dist/sluice.yaml" || { echo "package.sh: $dist already has $NAME: run dist.sh again first" >&2; exit 1; }
  install -D -t "$scratch/$NAME/bin" "$client/$PROGRAM"
  [ "$OS" = windows ] || install "$CHECKOUT/packaging/kubectl_complete-sluice" "$scratch/$NAME/bin"
  install -m 644 "$CHECKOUT/LICENSE" "$client/NOTICES.txt" "$scratch/$NAME"
  tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "$dist/$NAME.tar.gz" --directory "$scratch" "$NAME"
  SHA256=$(sha256sum <"$dist/$NAME.tar.gz" | cut -d' ' -f1)
  sed '1,/^  platforms:/d' "$CHECKOUT/packaging/krew.yaml" | envsubst >>"$dist/sluice.yaml"
  sed -i '/  sluice\.yaml$/d' "$dist/SHA256SUMS"
  (cd "$dist" && sha256sum "$NAME.tar.gz" sluice.yaml >>SHA256SUMS)
  du -h "$dist/$NAME.tar.gz"
done
