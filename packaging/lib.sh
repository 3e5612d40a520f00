# shellcheck shell=bash
# Functions that the packaging scripts share. The scripts source this file.

CHECKOUT=$(readlink -f "$(dirname "${BASH_SOURCE[0]}")/..")

workspace_field() { sed -n "s/^$1 = \"\(.*\)\"$/\1/p" "$CHECKOUT/Cargo.toml"; }

run_helm() { "$(command -v helm || echo "$CHECKOUT/e2e/cluster/helm")" "$@"; }

# architecture PROGRAM: prints Debian's name for the program's architecture.
architecture() {
  case $(LC_ALL=C readelf --file-header "$1") in
    *X86-64*) echo amd64 ;;
    *AArch64*) echo arm64 ;;
    *) echo "$1 is not a program for amd64 or arm64" >&2; return 1 ;;
  esac
}

# emulator PROGRAM: prints the name of the qemu that runs the program.
emulator() { architecture "$1" | sed 's/amd64/qemu-x86_64/; s/arm64/qemu-aarch64/'; }

is_native() { [ "$(architecture "$1")" = "$(dpkg --print-architecture)" ]; }

# run_program PROGRAM ARGUMENT…: uses qemu if the program is for another architecture.
run_program() {
  if is_native "$1"; then "$@"; else "$(emulator "$1")" "$@"; fi
}

is_static() { [[ $(LC_ALL=C readelf --wide --program-headers --dynamic "$1") != *@(INTERP|NEEDED)* ]]; }
