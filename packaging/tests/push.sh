#!/usr/bin/env bash
# push.sh BIN: runs `make push` against a registry on loopback in a new network namespace, and pulls the images that the chart names.
# skopeo pushes the programs in the directory BIN. buildah pushes placeholders, so that it compiles nothing.
set -euo pipefail
# shellcheck source=packaging/tests/registry.sh
. "$(dirname "$(readlink -f "$0")")/registry.sh"
enter_namespaces "$@"
bin=$(readlink -f "$1") scratch=$(mktemp -d)
programs=(sluice-operator sluice-agent kubectl-sluice)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"

# push CHECKOUT VARIABLE…
push() { make --directory "$1" push REGISTRY=$REGISTRY_HOST/sluice TAG=test "${@:2}" >pushed; }

# pull ARCHITECTURES: uses the printed values as a user's shell would.
pull() { eval "pull_chart_images \"\$1\" \"\$CHECKOUT/charts/sluice\" $(sed -n 's/^Install the chart with: //p' pushed)"; }

test_skopeo() {
  local arch program
  arch=$(architecture "$bin/sluice-agent")
  push "$CHECKOUT" PREBUILT="$bin" SKOPEO=--dest-tls-verify=false
  pull "$arch"
  for program in "${programs[@]}"; do
    [ "$(run_program "pulled/$arch/$program" --version)" = "$program $(workspace_field version)" ] || fail "$program is another program"
  done
}

# write_placeholders ARCHITECTURE TEXT
write_placeholders() {
  local program
  mkdir -p "copy/$1"
  for program in "${programs[@]}"; do echo "$program $*" >"copy/$1/$program"; done
}

# All pushes use one tag. The last must replace the amd64 images, and finds those for arm64 in buildah's cache.
test_buildah() {
  local architectures arch stage
  write_placeholders arm64 unchanged
  cp -r "$CHECKOUT"/{Makefile,Cargo.toml,packaging} copy
  for stage in operator agent cli; do
    printf '%s\n' "FROM scratch AS $stage" "ARG TARGETARCH" "COPY \$TARGETARCH/$(image_name $stage) /"
  done >copy/placeholders
  printf '[storage]\ndriver = "vfs"\ngraphroot = "%s"\nrunroot = "%s"\n' "$scratch/images" "$scratch/run" >storage.conf
  export CONTAINERS_STORAGE_CONF=$scratch/storage.conf BUILDAH_ISOLATION=chroot
  for architectures in amd64 arm64 "amd64 arm64"; do
    write_placeholders amd64 "$architectures"
    push copy ENGINE=buildah ARCHITECTURES="${architectures/ /,}" BUILD_FLAGS="--quiet --file placeholders" PUSH_FLAGS="--quiet --tls-verify=false"
    pull "$architectures"
    for arch in $architectures; do diff {pulled,copy}/"$arch" || fail "the $arch images have other programs"; done
  done
}

# shellcheck disable=SC2119 # The registry runs in this namespace.
start_registry
expect_error "name your registry" push "$CHECKOUT" REGISTRY=
expect_error "use amd64, arm64 or" push "$CHECKOUT" ARCHITECTURES=x86_64
expect_error "needs a container engine" push "$CHECKOUT" PREBUILT="$bin" ARCHITECTURES=amd64,arm64
expect_error "do not apply to buildah" push "$CHECKOUT" PREBUILT="$bin" ENGINE=buildah
test_skopeo
test_buildah
echo "ok: make push uploads the three images that the chart names, with skopeo and with buildah"
