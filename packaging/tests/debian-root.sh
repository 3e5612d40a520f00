#!/usr/bin/env bash
# debian-root.sh OUT: creates a minimal Debian 13 as the new directory OUT. It uses this machine's mirror, name servers and CAs.
set -euo pipefail
cached=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/debian-13
if [ ! -d "$cached" ]; then
  mirror=$(apt-get update --print-uris | sed -n "s,^'\(http.*/debian\)/dists/.*,\1,p" | sed -n 1p)
  rm -rf --one-file-system "$cached.new"
  unshare --mount debootstrap --variant=minbase trixie "$cached.new" ${mirror:+"$mirror"} >/dev/null
  rm "$cached.new"/var/cache/apt/archives/*.deb
  mv "$cached.new" "$cached"
fi
cp --archive --no-target-directory "$cached" "$1"
cp /etc/{resolv.conf,hosts} "$1/etc/"
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$1/usr/local/share/ca-certificates/machine.crt"
