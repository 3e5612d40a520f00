#!/usr/bin/env bash
# env.sh COMMAND…: runs a command with the tools that build and package Sluice for arm64. `./setup.sh arm64` installs them.
#
# The compiler is Debian's rustc-web, because Debian has its standard library for arm64.
set -euo pipefail
SLUICE_SYSROOT=$("$(dirname "$(readlink -f "$0")")/sysroot.sh")
export SLUICE_SYSROOT SLUICE_TARGET=aarch64-unknown-linux-gnu PATH=$SLUICE_SYSROOT/bin:$PATH
export RUSTC=$SLUICE_SYSROOT/bin/arm64-rustc BPF_RUSTC=/usr/bin/rustc BPF_CARGO=/usr/bin/cargo
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=arm64-gcc
export CC_aarch64_unknown_linux_gnu=arm64-gcc AR_aarch64_unknown_linux_gnu=aarch64-linux-gnu-ar
# jemalloc aborts on a kernel whose pages are larger than it was built for. arm64 kernels use up to 64 KiB.
export JEMALLOC_SYS_WITH_LG_PAGE=16
exec "$@"
