#!/usr/bin/env bash
# Compiles the kernel's SYN proxy for XDP, from Debian's kernel source package. Usage: synproxy.sh OBJECT
# `bench defences` measures it beside Sluice. `./setup.sh synproxy` installs the tools and runs this script.
set -euo pipefail
object=$(realpath -m "${1:?name the object file}")
package=linux-source-6.12
tests=$package/tools/testing/selftests/bpf/progs

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get download -q -o APT::Sandbox::User="$(id -un)" "$package"
dpkg-deb --extract ./*.deb .
tar -xf "usr/src/$package.tar.xz" "$tests/xdp_synproxy_kern.c" "$tests/bpf_compiler.h"
bpftool btf dump file /sys/kernel/btf/vmlinux format c >vmlinux.h
# A tail call reaches only a program with the caller's multi-buffer support.
sed -i 's/SEC("xdp")/SEC("xdp.frags")/' "$tests/xdp_synproxy_kern.c"
mkdir -p "$(dirname "$object")"
clang-19 -O2 -g -w -target bpf -mcpu=v3 -fms-extensions -DBPF_NO_KFUNC_PROTOTYPES -I. -I"/usr/include/$(uname -m)-linux-gnu" \
  -c "$tests/xdp_synproxy_kern.c" -o "$object"
