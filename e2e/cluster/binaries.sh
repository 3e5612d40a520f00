#!/usr/bin/env bash
# Installs the binaries of a small real cluster. Kubernetes and Helm come from conda-forge (conda.txt) or from Go modules
# (go.mod), as SLUICE_KUBERNETES selects. etcd, containerd, DNS and kstatus are always built from Go modules.
#
#   binaries.sh                    build what is missing
#   binaries.sh --there [api]      say by the exit code whether all are there, or those an API server needs
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/lib.sh"
k=k8s.io/kubernetes/cmd c=github.com/containerd/containerd/v2/cmd
api=(go.etcd.io/etcd/server/v3 $k/kube-apiserver $k/kubectl ./kstatus)
nodes=($k/kubelet $k/kube-proxy $k/kube-controller-manager $k/kube-scheduler
  $c/containerd $c/containerd-shim-runc-v2 $c/ctr helm.sh/helm/v3/cmd/helm ./dns)

# binary PACKAGE: its name here; what `go build` calls it is the last part of the path.
binary() { case $1 in go.etcd.io/*) echo etcd ;; *) basename "$1" ;; esac; }

there() {
  local package
  for package in "$@"; do [ -x "$BIN/$(binary "$package")" ] || return 1; done
}

case ${1:-}:${2:-} in
  --there:api) there "${api[@]}"; exit ;;
  --there:) there "${api[@]}" "${nodes[@]}" && [ -f "$IMAGES/pause.tar" ]; exit ;;
esac
mkdir -p "$BIN" "$IMAGES"
exec 9>"$BIN/.lock" && flock 9   # two set-ups at once would do the same work twice
cd "$SRC"

packaged=(kube-apiserver kubectl kubelet kube-proxy kube-controller-manager kube-scheduler helm)
if [ "$KUBERNETES" = conda ] && ! there "${packaged[@]}"; then
  echo "    Kubernetes and Helm from conda-forge"
  rm -rf "$BIN/.conda"
  micromamba create --quiet --yes --prefix "$BIN/.conda" --channel conda-forge --file conda.txt >/dev/null
  for name in "${packaged[@]}"; do mv "$BIN/.conda/bin/$name" "$BIN/"; done
  rm -rf "$BIN/.conda"
fi

# Without these kubectl and Helm cannot parse the server's version.
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
minor=${version#v1.}; minor=${minor%%.*}
stamp="-s -w"
for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
  stamp+=" -X $package.gitVersion=$version -X $package.gitMajor=1 -X $package.gitMinor=$minor"
  stamp+=" -X $package.gitTreeState=clean -X $package.gitCommit=0000000 -X $package.buildDate=2026-01-01T00:00:00Z"
done

# Without cgo for all of them: packages compiled with it share no cache entry with those without.
export CGO_ENABLED=0
# The compiler's garbage is collected only where memory runs short, which saves a fifth of the time.
export GOGC=off GOMEMLIMIT=2GiB

# build WHAT PACKAGE…: builds the packages whose binaries are missing.
build() {
  local what=$1 from=$SECONDS package missing=(); shift
  for package in "$@"; do there "$package" || missing+=("$package"); done
  [ ${#missing[@]} -gt 0 ] || return 0
  echo "    $what: ${missing[*]##*/}"
  rm -rf "$BIN/.new" && mkdir "$BIN/.new"
  # What the linker leaves out (-w) need not be made.
  go build -trimpath -gcflags=all=-dwarf=false -tags no_btrfs,no_devmapper,no_zfs -ldflags "$stamp" -o "$BIN/.new/" "${missing[@]}"
  [ ! -e "$BIN/.new/server" ] || mv "$BIN/.new/server" "$BIN/.new/etcd"
  mv "$BIN"/.new/* "$BIN/"   # never half a binary under its name
  echo "    $what: $((SECONDS - from)) s"
}

build "control plane" "${api[@]}"
build "nodes" "${nodes[@]}"

# Every pod needs a process that holds its namespaces.
if [ ! -f "$IMAGES/pause.tar" ]; then
  cc -Os -static -o "$BIN/pause" "$SRC/pause.c"
  "$SRC/mkimage.py" "$IMAGES/pause.tar" localhost/pause:1 /pause "$BIN/pause=/pause"
fi
