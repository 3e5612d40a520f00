#!/usr/bin/env bash
# Builds Cilium's agent and CNI plugin from their Go module, unless the cache has them.
# Prints the directory with bin/, bpf/ and crds/.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
# shellcheck source=/dev/null
. "$here/../lib.sh"
module=github.com/cilium/cilium

compile() {
  local version source
  export CGO_ENABLED=0 GOGC=off GOMEMLIMIT=2GiB
  go -C "$here" mod download "$module"
  read -r version source < <(go -C "$here" list -m -f '{{.Version}} {{.Dir}}' "$module")
  # Packets only pass Cilium's eBPF programs, so the faster build without optimisation changes no result.
  go -C "$here" build -trimpath -gcflags='all=-N -l -dwarf=false' -ldflags "-s -w -X $module/pkg/version.ciliumVersion=${version#v}" \
    -o "$scratch/bin/" "$module/daemon" "$module/plugins/cilium-cni"
  mv "$scratch/bin/daemon" "$scratch/bin/cilium-agent"
  ln -s /usr/lib/llvm-19/bin/clang "$scratch/bin/clang"
  cp -r --no-preserve=mode "$source/bpf" "$source/pkg/k8s/apis/cilium.io/client/crds" "$scratch/"
}

mkdir -p "$CACHE"
exec 9>"$CACHE/.cilium.lock" && flock 9
if [ ! -d "$CILIUM" ]; then
  say "building Cilium (several minutes, once)"
  scratch=$(mktemp -d "$CILIUM.XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
  compile >&2
  mv "$scratch" "$CILIUM"
fi
echo "$CILIUM"
