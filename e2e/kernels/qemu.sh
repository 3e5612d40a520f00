#!/bin/bash
# Prints the path of a qemu that emulates igb, which needs version 8.0 or later.
#
# Debian 12 ships qemu 7.2. There, this script unpacks the version from bookworm-backports into $SLUICE_CACHE/qemu. It installs
# nothing and leaves the system's apt sources unchanged. The installed qemu-system-x86 provides the shared libraries.
set -euo pipefail
root=$(realpath -m "${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/qemu")

has_igb() { [[ $("$1" -device igb,help 2>/dev/null) == 'igb options'* ]]; }

# The release suites start two guests at the same time.
mkdir -p "$(dirname "$root")"
exec 9>"$root.lock"
flock 9

for qemu in qemu-system-x86_64 "$root/qemu"; do
    if has_igb "$qemu"; then command -v "$qemu"; exit; fi
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial
echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian bookworm-backports main' > sources.list
apt=(apt-get -qq -o "Dir::Etc::sourcelist=$work/sources.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$work/lists"
    -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update >&2
"${apt[@]}" download {qemu-system-x86,qemu-system-common,qemu-system-data,seabios}/bookworm-backports >&2
for package in ./*.deb; do dpkg -x "$package" unpacked; done

# Without these paths, qemu would load the modules and the firmware of the installed version.
cat > unpacked/qemu <<'WRAPPER'
#!/bin/sh
usr=$(dirname "$0")/usr
export QEMU_MODULE_DIR="$usr/lib/x86_64-linux-gnu/qemu"
exec "$usr/bin/qemu-system-x86_64" -L "$usr/share/qemu" -L "$usr/share/seabios" "$@"
WRAPPER
chmod +x unpacked/qemu
rm -rf "$root"
mv unpacked "$root"
has_igb "$root/qemu" || { echo "$root/qemu does not start: install qemu-system-x86 for its libraries, or set QEMU" >&2; exit 125; }
echo "$root/qemu"
