#!/usr/bin/env bash
# build.sh TREE OUT: builds the Debian package in the directory OUT from TREE, the contents of the tarball.
# dist.sh sets VERSION and ARCH.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
tree=$1 out=$2
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

install -D -t "$root/usr/bin" "$tree"/bin/*
install -D -m 644 -t "$root/usr/lib/systemd/system" "$tree"/systemd/*.service
for settings in "$tree"/systemd/*.env; do
  install -D -m 644 "$settings" "$root/etc/default/$(basename "$settings" .env)"
done
install -d "$root/etc/sluice/policies"
install -D -m 644 "$tree/completions/kubectl-sluice.bash" "$root/usr/share/bash-completion/completions/kubectl-sluice"
install -D -m 644 "$tree/completions/kubectl-sluice.zsh" "$root/usr/share/zsh/vendor-completions/_kubectl-sluice"
install -D -m 644 -t "$root/usr/share/fish/vendor_completions.d" "$tree/completions/kubectl-sluice.fish"
install -D -m 644 "$tree/NOTICES.txt" "$root/usr/share/doc/sluice/copyright"
install -D -m 644 -t "$root/usr/share/doc/sluice/examples" "$tree"/examples/*

size=$(du -sk --apparent-size "$root" | cut -f1)
install -D -t "$root/DEBIAN" "$here"/{postinst,prerm,postrm}
INSTALLED_SIZE=$size envsubst <"$here/control" >"$root/DEBIAN/control"
(cd "$root" && find etc -type f -printf '/%p\n' | sort) >"$root/DEBIAN/conffiles"
(cd "$root" && find usr -type f | sort | xargs md5sum) >"$root/DEBIAN/md5sums"
dpkg-deb --root-owner-group -Zxz --build "$root" "$out/sluice_${VERSION}_$ARCH.deb" >/dev/null
