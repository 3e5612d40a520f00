#!/usr/bin/env bash
# build.sh PLATFORM OUT: cross-compiles the client build of kubectl-sluice, and writes it with NOTICES.txt to the directory OUT.
#
# PLATFORM is darwin-arm64, darwin-amd64 or windows-amd64. `./setup.sh clients` installs the tools.
# PROFILE=dev builds without optimization.
set -euo pipefail
# shellcheck source=packaging/lib.sh
. "$(dirname "$(readlink -f "$0")")/../lib.sh"
[ $# = 2 ] || { echo "usage: build.sh PLATFORM OUT" >&2; exit 2; }
out=$(readlink -m "$2") profile=${PROFILE:-release}
cd "$CHECKOUT"
tools=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/client
work=$(readlink -m "${CARGO_TARGET_DIR:-target}/client")

export CARGO_PROFILE_RELEASE_DEBUG=false

# compile CARGO RUSTC-FLAG…: the flags apply only to the program itself.
compile() {
  packaging/rust-target.sh "$SLUICE_TARGET"
  "$1" rustc --locked --package kubectl-sluice --no-default-features \
    --profile "$profile" --target "$SLUICE_TARGET" --target-dir "$work" --bin kubectl-sluice -- "${@:2}"
}

for_macos() {
  program=kubectl-sluice
  packaging/client/frameworks.py "$SLUICE_TARGET" "$work/frameworks"
  # Zig signs the program, so no later step may change it.
  PATH=$tools/zig/bin:$PATH CARGO_ENCODED_RUSTFLAGS=-Lframework=$work/frameworks compile cargo-zigbuild -Cstrip=none
}

for_windows() {
  program=kubectl-sluice.exe
  # The main thread gets the 8 MiB of stack that it has on Linux and macOS.
  RUSTFLAGS="-Cstrip=symbols -Clink-arg=-Wl,--stack,$((8 << 20))" compile cargo
}

case $1 in
  darwin-arm64) export SLUICE_TARGET=aarch64-apple-darwin; for_macos ;;
  darwin-amd64) export SLUICE_TARGET=x86_64-apple-darwin; for_macos ;;
  windows-amd64) export SLUICE_TARGET=x86_64-pc-windows-gnu; for_windows ;;
  *) echo "build.sh: unknown platform $1: use darwin-arm64, darwin-amd64 or windows-amd64" >&2; exit 2 ;;
esac
install -D -t "$out" "$work/$SLUICE_TARGET/${profile/#dev/debug}/$program"
packaging/notices.py "$out/NOTICES.txt"
