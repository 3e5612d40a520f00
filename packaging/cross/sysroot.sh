#!/usr/bin/env bash
# sysroot.sh ARCH MACHINE: prints the directory with Debian's glibc for another architecture, as in `sysroot.sh arm64 aarch64`.
#
# The first run unpacks it. The script installs nothing and adds no architecture to dpkg.
# Remove the directory to get Debian's later security updates.
set -euo pipefail
arch=$1 triple=$2-linux-gnu
root=$(realpath -m "${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/cross/$arch")
[ ! -d "$root" ] || { echo "$root"; exit; }

mkdir -p "$(dirname "$root")"
work=$(mktemp -d "$root.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial root/var/lib/dpkg root/bin
apt=(apt-get -qq -o "APT::Architecture=$arch" -o "APT::Architectures=$arch" -o "Dir::State::lists=$work/lists"
  -o Dir::State::status=/dev/null -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update >&2
# The cross compiler has a glibc too, but that one gets no security updates.
"${apt[@]}" download libc6-dev >&2
dpkg-deb --extract libc6-dev_*.deb root
# notices.py and sbom.py read the version from this database.
printf '%s\nStatus: install ok installed\n\n' "$(dpkg-deb --field libc6-dev_*.deb)" >root/var/lib/dpkg/status

libraries=usr/lib/$triple
# libm.a may be a linker script with absolute paths.
if grep -qI GROUP "root/$libraries/libm.a"; then sed -i "s,/$libraries/,,g" "root/$libraries/libm.a"; fi
# Only static programs get this glibc. The tests of configure scripts link the cross compiler's shared one.
cat >root/bin/cross-gcc <<WRAPPER
#!/bin/sh
case " \$* " in *" -static"*) set -- -B '$root/$libraries/' "\$@" ;; esac
exec $triple-gcc "\$@"
WRAPPER
chmod +x root/bin/cross-gcc
# The packaging scripts call it by its plain name.
ln -s "/usr/bin/$triple-strip" root/bin/strip
mv root "$root"
echo "$root"
