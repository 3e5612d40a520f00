#!/usr/bin/env bash
# Manages the pinned build tools. They are the same on every distribution, live in Sluice's cache, and need no root.
#
#   toolchain.sh install      installs them with micromamba, unless they are there
#   toolchain.sh directory    prints their directory, or fails if they are not installed
#   toolchain.sh path         prints a PATH in which they supply the tools that this machine lacks
#
# The directory has bin/ with the programs, and libpcap/ with that library's source.
# Its Rust compiles only the eBPF program. The machine's own Rust compiles everything else.
set -euo pipefail
# The verifier judges this compiler's exact output, so it is pinned. The linker reads its LLVM bitcode, so these three change together.
BPF_RUST=1.96.0 LLVM=22 BPF_LINKER=0.13.0
# Another version may compile an expression differently, which would change the plans' hashes.
LIBPCAP=1.10.3 LIBPCAP_SHA256=2a8885c403516cf7b0933ed4b14d6caa30e02052489ebd414dc75ac52e7559e6
# The same as rust-version in Cargo.toml.
RUST_MIN=1.100
machine=$(uname -m)
# From glibc 2.34 on, a static program resolves names without shared libraries.
PACKAGES=("rust=$BPF_RUST" "rust-src=$BPF_RUST" gcc=16 binutils "sysroot_linux-${machine#x86_}=2.34" flex bison m4 curl python=3.15 pip)

cache=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}
[[ $cache = /* ]] || cache=$PWD/$cache
prefix=$cache/toolchain/$BPF_RUST-$(cksum <<<"${PACKAGES[*]} $BPF_LINKER $LIBPCAP" | cut -d' ' -f1)
# micromamba's installer defines a shell function and MAMBA_EXE for new shells, and may leave the PATH unchanged.
micromamba=$(type -P micromamba || echo "${MAMBA_EXE:-${HOME:-}/.local/bin/micromamba}")

fail() { echo "toolchain.sh: $*" >&2; exit 1; }

# step DESCRIPTION COMMAND…: shows the command's output only if it fails.
step() {
  echo "==> $1" >&2
  "${@:2}" >"$prefix.log" 2>&1 </dev/null && return
  tail -n 30 "$prefix.log" >&2
  fail "this step failed; its whole output is in $prefix.log"
}

# Uses the compiler's own copy of LLVM. That library does nearly all the work, so the linker needs no optimisation.
build_linker() {
  ln -s "$prefix"/lib/libLLVM.so."$LLVM".* "$prefix/lib/libLLVM.so" &&
    env -u RUSTFLAGS -u CARGO_TARGET_DIR -u CARGO_BUILD_TARGET RUSTC="$prefix/bin/rustc" LLVM_PREFIX="$prefix" PATH="$prefix/bin:$PATH" \
      CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_DEBUG=false \
      cargo install "bpf-linker@$BPF_LINKER" --root "$prefix" --locked --no-default-features --features "llvm-$LLVM"
}

# Debian's mirrors have the same file as its authors, and a build machine may reach nothing else.
libpcap_urls() {
  [ -z "${LIBPCAP_URL:-}" ] || { echo "${LIBPCAP_URL// /%20}"; return; }
  apt-get update --print-uris 2>/dev/null |
    sed -n "s,^'\(http.*/debian\)/dists/.*,\1/pool/main/libp/libpcap/libpcap_$LIBPCAP.orig.tar.gz,p" | sort -u || true
  echo "https://www.tcpdump.org/release/libpcap-$LIBPCAP.tar.gz"
}

fetch_libpcap() {
  local url archive=$prefix/libpcap.tar.gz
  for url in $(libpcap_urls); do
    curl --fail --silent --show-error --location --connect-timeout 20 --output "$archive" "$url" || continue
    sha256sum --check <<<"$LIBPCAP_SHA256  $archive" || continue
    mkdir "$prefix/libpcap" && tar --extract --no-same-owner --strip-components=1 --directory "$prefix/libpcap" --file "$archive"
    return
  done
  echo "Set LIBPCAP_URL to the https:// or file:// address of a copy of libpcap-$LIBPCAP.tar.gz."
  return 1
}

install() {
  [ "$(uname -s)" = Linux ] || fail "Sluice compiles only on Linux. Use docker build or the dev container: see docs/install/building.md."
  mkdir -p "$cache/toolchain"
  exec 9>"$prefix.lock"
  flock 9
  [ ! -e "$prefix/complete" ] || return 0
  export PATH=$PATH:$prefix/bin
  [ -z "${SUDO_USER:-}" ] || echo "note: building needs no root. Without sudo, make uses your own toolchain, and the demos ask for root later." >&2
  [ -x "$micromamba" ] ||
    fail "micromamba is not on the PATH. It fetches the pinned compiler, is a single program, and needs no root.
Install it as described at https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html"
  rm -rf "$prefix"
  step "the eBPF compiler and the C tools from conda-forge (2 GB, once)" \
    "$micromamba" create --yes --prefix "$prefix" --override-channels --channel conda-forge "${PACKAGES[@]}"
  step "the source of libpcap $LIBPCAP" fetch_libpcap
  step "bpf-linker $BPF_LINKER (about a minute)" build_linker
  touch "$prefix/complete"
}

require_rust() {
  local version
  version=$(PATH=$(print_path) rustc --version 2>/dev/null | cut -d' ' -f2) || true
  printf '%s\n' $RUST_MIN "$version" | sort -C -V ||
    fail "Sluice needs Rust $RUST_MIN or later. Install it from https://rustup.rs, or run: rustup update stable && rustup default stable"
}

print_path() {
  local path=$PATH directory
  # Debian leaves the sbin directories out of an ordinary user's PATH. setup.sh puts tools in Cargo's directory, which only rustup adds.
  for directory in /usr/sbin /sbin "${CARGO_HOME:-${HOME:-}/.cargo}/bin" "$prefix/bin" "${micromamba%/*}"; do
    [[ :$path: = *":$directory:"* ]] || path+=:$directory
  done
  echo "$path"
}

case ${1:-} in
  install)
    require_rust
    [ -e "$prefix/complete" ] || install
    ;;
  directory)
    [ -e "$prefix/complete" ] || fail "the build tools are not installed. Run: $(readlink -f "$0") install"
    echo "$prefix"
    ;;
  path) print_path ;;
  *) sed -n '2,9s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
