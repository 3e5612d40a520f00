#!/usr/bin/env bash
# Creates STATE/image-store, the /var/lib of a node that has imported STATE/images. Usage: image-store.sh (from up.sh)
#
# Importing the images would take half of a cluster's start, so each set of images is imported once and cached.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/lib.sh"
stores=$BIN/image-stores
# An ordinary user could not delete root's files from their cache, so their store ends with the cluster.
[ -O "$BIN" ] || stores=$STATE/image-stores
kept_stores=3

# Runs in its own namespaces. containerd ends with the PID namespace.
if [ "${1:-}" = --import ]; then
  mount -t tmpfs tmpfs /run
  printf 'version = 3\ndisabled_plugins = ["io.containerd.cri.v1.runtime", "io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]\n' >/run/config.toml
  "$BIN/containerd" --config /run/config.toml --root "$stores/new" &
  await_start containerd true test -S /run/containerd/containerd.sock
  for archive in "$STATE"/images/*.tar; do "$BIN/ctr" -n k8s.io images import --local --snapshotter overlayfs "$archive"; done
  kill $!
  wait $!
  exit
fi

mkdir -p "$stores"
exec 9>"$stores.lock"
flock 9
store=$stores/$(cksum "$STATE"/images/*.tar | cut -d' ' -f1,2 | sort | sha256sum | cut -c1-16)
if [ ! -d "$store" ]; then
  rm -rf "$stores/new"
  unshare --mount --net --pid --mount-proc --kill-child "$0" --import >"$STATE/import.log" 2>&1 ||
    die "cannot import the images: $(tail -n 5 "$STATE/import.log")"
  mv "$stores/new" "$store"
fi
touch "$store"
mkdir -p "$STATE/image-store/imported"
cp --archive --link "$store" "$STATE/image-store/containerd"
# node-init.sh skips the archives that have such a file.
for archive in "$STATE"/images/*.tar; do touch "$STATE/image-store/imported/${archive##*/}"; done
# shellcheck disable=SC2012 # The names are hashes.
ls -t "$stores" | tail -n +$((kept_stores + 1)) | while read -r old; do rm -rf "${stores:?}/$old"; done
