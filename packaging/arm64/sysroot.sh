#!/usr/bin/env bash
# Prints the directory with Debian's arm64 builds of glibc, libpcap and Rust's standard library. The first run unpacks them.
#
# The script installs nothing and adds no architecture to dpkg. Remove the directory to get Debian's later security updates.
set -euo pipefail
# A compiler accepts only the standard library of its own build.
rust=$(dpkg-query --show --showformat='${Version}' rustc-web)
root=$(realpath -m "${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/arm64/$rust")
[ ! -d "$root" ] || { echo "$root"; exit; }

mkdir -p "$(dirname "$root")"
work=$(mktemp -d "$root.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial root/var/lib/dpkg root/bin
apt=(apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "Dir::State::lists=$work/lists"
  -o Dir::State::status=/dev/null -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update >&2
# The cross compiler has a glibc too, but that one gets no security updates.
"${apt[@]}" download libc6-dev libpcap0.8-dev "libstd-rust-web-dev=$rust" >&2 ||
  { echo "sysroot.sh: the download failed. If Debian has replaced Rust $rust, run: apt-get install rustc-web" >&2; exit 1; }
for package in ./*.deb; do
  dpkg-deb --extract "$package" root
  # notices.py and sbom.py read the versions from this database.
  printf '%s\nStatus: install ok installed\n\n' "$(dpkg-deb --field "$package")" >>root/var/lib/dpkg/status
done

# Build scripts and macros run on this machine, so the compiler needs both standard libraries.
ln -s "/usr/lib/rustlib/$(uname -m)-unknown-linux-gnu" root/usr/lib/rustlib/
cat >root/bin/arm64-rustc <<WRAPPER
#!/bin/sh
exec /usr/bin/rustc --sysroot '$root/usr' "\$@"
WRAPPER
cat >root/bin/arm64-gcc <<WRAPPER
#!/bin/sh
exec aarch64-linux-gnu-gcc -B '$root/usr/lib/aarch64-linux-gnu/' "\$@"
WRAPPER
chmod +x root/bin/*
# The build scripts and the packaging scripts call these two by their plain names.
for tool in objcopy strip; do ln -s "/usr/bin/aarch64-linux-gnu-$tool" "root/bin/$tool"; done
mv root "$root"
echo "$root"
