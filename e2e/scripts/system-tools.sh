#!/usr/bin/env bash
# Installs the named tools with the distribution's package manager. Usage: system-tools.sh TOOL...
#
# The script asks for root only if a tool is missing.
set -euo pipefail
as_root=$(dirname "$(readlink -f "$0")")/as-root.sh
# The packages for apt, dnf and pacman, where their names differ from the tool's.
declare -A PACKAGES=(
  [bird]="bird2 bird bird"
  [cni-plugins]="containernetworking-plugins containernetworking-plugins cni-plugins"
  [hostname]="hostname hostname inetutils"
  [ip]="iproute2 iproute iproute2"
  [iptables]="iptables iptables-nft iptables"
  [nft]="nftables nftables nftables"
  [nsenter]="util-linux util-linux util-linux"
  [ping]="iputils-ping iputils iputils"
  [static-libc]="libc6-dev glibc-static glibc"
  [sysctl]="procps procps-ng procps-ng"
)

is_installed() {
  case $1 in
    cni-plugins) [[ -x /usr/lib/cni/ptp || -x /usr/libexec/cni/ptp ]] ;;
    static-libc) [ -f "$(cc -print-file-name=libc.a)" ] ;;
    # The demo's commands also run outside make, without the pinned toolchain's copies.
    *) type -aP "$1" | grep -v /toolchain/ >/dev/null ;;
  esac
}

# install COLUMN COMMAND…
install() {
  local tool names packages=()
  for tool in "${missing[@]}"; do
    read -ra names <<<"${PACKAGES[$tool]:-}"
    packages+=("${names[$1]:-$tool}")
  done
  "$as_root" "${@:2}" "${packages[@]}" >/dev/null
}

missing=()
for tool in "$@"; do is_installed "$tool" || missing+=("$tool"); done
[ ${#missing[@]} -gt 0 ] || exit 0
echo "==> installing with the system's package manager: ${missing[*]}"
if command -v apt-get >/dev/null; then
  "$as_root" apt-get -qq update
  install 0 env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=300 install --no-install-recommends
elif command -v dnf >/dev/null; then
  install 1 dnf install --assumeyes
elif command -v pacman >/dev/null; then
  install 2 pacman --sync --needed --noconfirm
else
  echo "This system has none of apt-get, dnf and pacman. Install these tools, and try again: ${missing[*]}" >&2
  exit 1
fi
# Debian starts the service of a new package. The demo runs its own BIRD in a namespace.
if [[ " ${missing[*]} " = *" bird "* && -d /run/systemd/system ]]; then "$as_root" systemctl disable --quiet --now bird; fi
