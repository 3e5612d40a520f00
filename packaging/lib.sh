# shellcheck shell=bash
# Functions that the packaging scripts share. The scripts source this file.
# push.sh also sources it on macOS, so bash 3.2 must be able to parse it.

# The user's locale would change decimal marks, sort orders, character ranges and the messages of tools.
export LC_ALL=C
CHECKOUT=$(CDPATH='' cd -P "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

workspace_field() { sed -n "s/^$1 = \"\(.*\)\"$/\1/p" "$CHECKOUT/Cargo.toml"; }

# image_name STAGE: prints the name of the image that a stage of the Dockerfile builds, which is also the name of its program.
image_name() { if [ "$1" = cli ]; then echo kubectl-sluice; else echo "sluice-$1"; fi; }

run_helm() { "$(command -v helm || echo "$CHECKOUT/e2e/cluster/helm")" "$@"; }

# architecture PROGRAM: prints Debian's name for the program's architecture.
architecture() {
  case $(readelf --file-header "$1") in
    *X86-64*) echo amd64 ;;
    *AArch64*) echo arm64 ;;
    *) echo "$1 is not a program for amd64 or arm64" >&2; return 1 ;;
  esac
}

# emulator PROGRAM: prints the name of the qemu that runs the program.
emulator() { architecture "$1" | sed 's/amd64/qemu-x86_64/; s/arm64/qemu-aarch64/'; }

native_architecture() { uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/'; }

is_native() { [ "$(architecture "$1")" = "$(native_architecture)" ]; }

# run_program PROGRAM ARGUMENT…: uses qemu if the program is for another architecture.
run_program() {
  if is_native "$1"; then "$@"; else "$(emulator "$1")" "$@"; fi
}

is_static() { ! grep -qE 'INTERP|NEEDED' <<<"$(readelf --wide --program-headers --dynamic "$1")"; }
