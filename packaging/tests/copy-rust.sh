#!/usr/bin/env bash
# copy-rust.sh RUSTUP_HOME CARGO_HOME: copies this machine's rustup and its active toolchain to these new directories.
set -euo pipefail
toolchain=$(rustc --print sysroot)
mkdir -p "$1/toolchains" "$2/bin"
cp --archive "$toolchain" "$1/toolchains/"
install "$(command -v rustup)" "$2/bin/"
for program in cargo rustc; do ln -s rustup "$2/bin/$program"; done
RUSTUP_HOME=$1 rustup default "${toolchain##*/}"
