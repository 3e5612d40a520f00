#!/usr/bin/env bash
# Runs the comparison with nftables and the tests of e2e/tests/kernels in a guest of each Debian kernel. Usage: run.sh [TEST-FILTER]
#
#   KERNELS   versions to boot (default "6.1 6.12")
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
cd "$here/../.."

binary=$(cargo build --workspace --bins --test e2e --message-format json-render-diagnostics |
  sed -n 's|.*"executable":"\([^"]*/out/e2e-[^"]*\)".*|\1|p')
binary=$(realpath "$binary")
datapath=$(cargo build --workspace --test datapath --message-format json-render-diagnostics |
  sed -n 's|.*"executable":"\([^"]*/out/datapath-[^"]*\)".*|\1|p')
comparison=nftables::generated_policies_agree_with_nftables
mapfile -t tests < <("$binary" --ignored --list "$@" | sed -n 's/^\(kernels::.*\): test$/\1/p')
[[ $comparison == *"${1:-}"* ]] || comparison=
[ "${#tests[@]}" -gt 0 ] || [ -n "$comparison" ] || { echo "no test in e2e/tests/kernels matches: $*" >&2; exit 2; }
profile=$(dirname "$binary")/containerd.apparmor
(cd e2e/cluster && CGO_ENABLED=0 go run -trimpath -gcflags=all=-dwarf=false ./apparmor containerd-default) >"$profile"

# In the order of the constants in e2e/tests/kernels/guest.rs.
export NICS="virtio virtio virtio virtio virtio e1000 virtio,ctrl_guest_offloads=off virtio virtio virtio igb virtio igb virtio igb virtio,queues=4 igb e1000 virtio virtio"
# Hot-pluggable CPUs count as possible CPUs, as on many hypervisors.
export CPUS=2,maxcpus=240 TIMEOUT=2400

failed=0
for version in ${KERNELS:-6.1 6.12}; do
  echo "==> Linux $version"
  [ -z "$comparison" ] || NICS=virtio CPUS=2 "$here/boot.sh" "$version" "$(realpath "$datapath")" --exact "$comparison" || failed=1
  [ "${#tests[@]}" -gt 0 ] || continue
  "$here/boot.sh" "$version" env SLUICE_APPARMOR_PROFILE="$profile" \
    "$binary" --ignored --test-threads=1 --nocapture --exact "${tests[@]}" || failed=1
done
exit "$failed"
