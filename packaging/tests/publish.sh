#!/usr/bin/env bash
# publish.sh DIST…: publishes the output of `make release`, `make release-arm64` or both to a registry in a new network namespace.
set -euo pipefail
# shellcheck source=packaging/tests/registry.sh
. "$(dirname "$(readlink -f "$0")")/registry.sh"
enter_namespaces "$@"
mapfile -t dists < <(readlink -m "$@")
version=$(workspace_field version) scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
export HELM_CACHE_HOME=$scratch/helm

publish() { REGISTRY=$REGISTRY_HOST/Owner/Sluice SKOPEO=--dest-tls-verify=false HELM_FLAGS=--plain-http "$CHECKOUT/packaging/publish.sh" "$@"; }

# shellcheck disable=SC2119 # The registry runs in this namespace.
start_registry
cp -r --symbolic-link "${dists[0]}" damaged
rm damaged/*.deb
expect_error "incomplete or damaged" publish out damaged
expect_error "two directories are for" publish out "${dists[0]}" "${dists[0]}"
expect_error "damaged exists" publish damaged "${dists[@]}"
[ ! -e storage ] || fail "a rejected release has reached the registry"

publish out "${dists[@]}" >printed
read -ra chart < <(grep -oP 'helm install sluice \Koci://\S+ --version \S+' printed)
run_helm pull --plain-http "${chart[@]}"
cmp {.,out}/"sluice-$version.tgz" || fail "the registry and the downloads have different charts"
architectures=$(find "${dists[@]}" -name '*.deb' | sed 's/.*_//; s/\.deb$//' | xargs)
pull_chart_images "$architectures" "sluice-$version.tgz"

# An upgrade from the checkout's chart keeps the values that `make push` prints for both architectures.
run_helm template --kube-version 1.34.0 "sluice-$version.tgz" --set={agent,operator}'.nodeSelector.kubernetes\.io/arch=null' >upgraded.yaml
! grep kubernetes.io/arch upgraded.yaml || fail "null does not remove the architecture"

# listed DIRECTORY…: prints the files that have a checksum, and the platforms of the krew manifest.
listed() { for directory in "$@"; do cut -d' ' -f3 "$directory/SHA256SUMS"; grep matchLabels "$directory/sluice.yaml"; done; }
diff <(listed "${dists[@]}" | sort -u) <(listed out | sort) || fail "the downloads differ from the release's files"
"$CHECKOUT/packaging/tests/krew.sh" out .
for arch in $architectures; do
  diff --exclude kubectl_complete-sluice "pulled/$arch" "sluice-$version-linux-$arch/bin" ||
    fail "the $arch images and the tarball have different programs"
  diff <(images_in "out/sluice-$version-kubernetes-$arch.yaml") <(images_in rendered.yaml | grep -v /kubectl-sluice:) ||
    fail "the $arch manifest and the chart name different images"
done
echo "ok: the published chart names images for $architectures, and the downloads are complete"
