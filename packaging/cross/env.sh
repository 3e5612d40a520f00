#!/usr/bin/env bash
# env.sh ARCH COMMAND…: runs a command with the tools that build and package Sluice for ARCH, which is amd64 or arm64.
#
# Another architecture than the machine's needs Debian's cross compiler. `./setup.sh arm64` and the Dockerfile install it.
set -euo pipefail
# In a Turkish locale, the upper case of "linux" is not "LINUX".
export LC_ALL=C
here=$(dirname "$(readlink -f "$0")")
case ${1:-} in
  amd64) machine=x86_64 ;;
  arm64) machine=aarch64 ;;
  *) echo "env.sh: Sluice builds for amd64 and arm64, not for '${1:-}'" >&2; exit 2 ;;
esac
export SLUICE_TARGET=$machine-unknown-linux-gnu
[ $machine != "$(uname -m)" ] || exec "${@:2}"

SLUICE_SYSROOT=$("$here/sysroot.sh" "$1" $machine)
export SLUICE_SYSROOT PATH=$SLUICE_SYSROOT/bin:$PATH
"$here/../rust-target.sh" "$SLUICE_TARGET"
target=${SLUICE_TARGET//-/_}
exec env "CARGO_TARGET_${target^^}_LINKER=cross-gcc" "CC_$target=cross-gcc" "AR_$target=$machine-linux-gnu-ar" "${@:2}"
