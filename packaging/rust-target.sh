#!/usr/bin/env bash
# rust-target.sh TRIPLE: installs Rust's standard library for another platform with rustup, unless it is there.
set -euo pipefail
[ ! -d "$(rustc --print target-libdir --target "$1")" ] || exit 0
command -v rustup >/dev/null || { echo "rust-target.sh: install Rust's standard library for $1, or install Rust with rustup" >&2; exit 1; }
rustup target add "$1" >&2
