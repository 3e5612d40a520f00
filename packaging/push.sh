#!/usr/bin/env bash
# Builds the three images and pushes them, for `make push`. docs/install/kubernetes.md explains the environment variables:
# REGISTRY, TAG, ARCHITECTURES, ENGINE, BUILD_FLAGS, PUSH_FLAGS, PREBUILT and SKOPEO.
#
# With a container engine, this script must run on macOS: use only bash 3.2 and BSD tools there.
# shellcheck disable=SC2086 # The flags are lists of words. bash 3.2 rejects an empty array under `set -u`.
set -efuo pipefail
# shellcheck source=packaging/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$CHECKOUT"

fail() { echo "push.sh: $*" >&2; exit 1; }

# cannot_push PROGRAM IMAGE
cannot_push() {
  local host=${REGISTRY%%/*} without_tls
  case $1 in
    docker) without_tls="add $host to insecure-registries in Docker's daemon.json, and restart Docker" ;;
    skopeo) without_tls="set SKOPEO=--dest-tls-verify=false" ;;
    *) without_tls="set PUSH_FLAGS=--tls-verify=false" ;;
  esac
  fail "cannot push $2: if the registry needs credentials, run: $1 login $host
If it has no TLS, $without_tls."
}

# Docker's old builder cannot cross-compile, and a `docker` without buildx may be an alias of podman.
engine_works() {
  [ "$1" != docker ] || [[ $(docker buildx version 2>/dev/null) = *buildx* ]] || return 1
  "$1" info >/dev/null 2>&1
}

find_engine() {
  local engine
  [ -n "${PREBUILT:-}${SKOPEO:-}" ] || for engine in docker podman buildah; do
    if engine_works $engine; then echo $engine; return; fi
    ! command -v $engine >/dev/null || echo "skipping $engine: check \`$engine info\`; Docker also needs its buildx plugin" >&2
  done
  echo none
}

# A Mac's processor says nothing about the nodes, so it gets the chart's default.
default_architecture() { if [ "$(uname -s)" = Linux ]; then native_architecture; else echo amd64; fi; }

# Succeeds if Docker's setting insecure-registries names the registry.
is_insecure_registry() {
  local hosts
  hosts=$(docker info --format '{{range .RegistryConfig.IndexConfigs}}{{if not .Secure}}{{.Name}} {{end}}{{end}}')
  [[ " $hosts " = *" ${REGISTRY%%/*} "* ]]
}

# join_images IMAGE PART…: buildx ignores insecure-registries, so such a registry needs the older `docker manifest`.
join_images() {
  if is_insecure_registry; then
    # A failed run leaves its list behind.
    docker manifest rm "$1" >/dev/null 2>&1 || true
    docker manifest create --insecure "$@" && docker manifest push --insecure --purge "$1"
  else
    docker buildx imagetools create --tag "$@"
  fi
}

# push_with_docker STAGE IMAGE: Docker's classic image store holds one architecture for each tag, so the registry joins them.
push_with_docker() {
  local arch part parts=""
  # In Docker's containerd store, an attestation turns an image into a list, which `docker manifest` cannot join.
  if is_insecure_registry; then export BUILDX_NO_DEFAULT_ATTESTATIONS=1; fi
  for arch in $architectures; do
    part=$2
    [ "$architectures" = "$arch" ] || part=$2-$arch parts="$parts $2-$arch"
    docker buildx build --load --platform "linux/$arch" --target "$1" --tag "$part" ${BUILD_FLAGS:-} .
    docker push ${PUSH_FLAGS:-} "$part" || cannot_push docker "$part"
  done
  [ -z "$parts" ] || join_images "$2" $parts || cannot_push docker "$2"
}

# push_manifest_list STAGE IMAGE: for podman and buildah. Without --layers, buildah would compile again for each stage.
push_manifest_list() {
  local arch list=localhost/sluice-push-$1
  # A build adds to the list of an earlier run.
  "$engine" manifest rm "$list" >/dev/null 2>&1 || true
  for arch in $architectures; do
    # buildah 1.28 and podman 4.3 leave BUILDPLATFORM empty in FROM, and would emulate the compiler.
    "$engine" build --layers --build-arg "BUILDPLATFORM=linux/$(native_architecture)" \
      --platform "linux/$arch" --target "$1" --manifest "$list" ${BUILD_FLAGS:-} .
  done
  "$engine" manifest push --all ${PUSH_FLAGS:-} "$list" "docker://$2" || cannot_push "$engine" "$2"
}

push_with_engine() {
  local stage image variables=" ${MAKEFLAGS:-}"
  [ -z "${PREBUILT:-}${SKOPEO:-}" ] || fail "PREBUILT and SKOPEO do not apply to $engine: omit them, or omit ENGINE"
  engine_works "$engine" || fail "$engine does not work: check \`$engine info\`; Docker also needs its buildx plugin"
  architectures=${architectures:-$(default_architecture)}
  case "$architectures:${BUILD_FLAGS:-}" in
    *arm64*:*BIN=*target/x86_64-* | *amd64*:*BIN=*target/aarch64-*) fail "the programs in BIN are not for $architectures: set ARCHITECTURES to theirs" ;;
  esac
  # MAKEFLAGS has the variables of make's command line. The environment may use these names for something else.
  # A space within a value has a backslash before it, and starts no variable.
  case ${variables//\\ /_} in
    *" ARCH="*) fail "$engine does not use ARCH: set ARCHITECTURES to amd64, arm64 or amd64,arm64" ;;
    *" PROFILE="* | *" BIN="*) fail "pass PROFILE and BIN to $engine as in BUILD_FLAGS='--build-arg PROFILE=demo'" ;;
  esac
  for stage in operator agent cli; do
    image=$REGISTRY/$(image_name $stage):$TAG
    echo "building and pushing $image for $architectures with $engine"
    if [ "$engine" = docker ]; then push_with_docker $stage "$image"; else push_manifest_list $stage "$image"; fi
  done
}

push_with_skopeo() {
  local triple=${ARCH:-${SLUICE_TARGET:-$(uname -m)-unknown-linux-gnu}} built=amd64 archive image
  [ "$(uname -s)" = Linux ] || fail "this system needs a container engine: start Docker or podman, and omit PREBUILT and SKOPEO"
  [ -z "${BUILD_FLAGS:-}${PUSH_FLAGS:-}" ] || fail "BUILD_FLAGS and PUSH_FLAGS need a container engine: pass skopeo's options in SKOPEO"
  [[ $triple != aarch64-* ]] || built=arm64
  [ -z "${PREBUILT:-}" ] || built=$(architecture "$PREBUILT/sluice-agent")
  [ "${architectures:=$built}" = "$built" ] ||
    fail "the programs are only for $built: a push for $architectures needs a container engine, without PREBUILT and SKOPEO"
  command -v skopeo >/dev/null || ./setup.sh push
  [ -n "${PREBUILT:-}" ] || make static ARCH="$triple" PROFILE=release

  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  e2e/cluster/images.py "${PREBUILT:-${CARGO_TARGET_DIR:-target}/$triple/release}" "$scratch" >"$scratch/images"
  while read -r archive image _; do
    echo "pushing $image"
    skopeo copy --quiet ${SKOPEO:-} "docker-archive:$archive" "docker://$image" </dev/null || cannot_push skopeo "$image"
  done <"$scratch/images"
}

# The chart in the checkout selects amd64 nodes, and null removes that label.
print_values() {
  local component selected=null values="--set image.registry=$REGISTRY --set-string image.tag=$TAG"
  [ "$architectures" != arm64 ] || selected=arm64
  [ "$architectures" = amd64 ] || for component in agent operator; do
    values="$values --set '$component.nodeSelector.kubernetes\\.io/arch=$selected'"
  done
  printf 'Install the chart with: %s\n' "$values"
}

[[ $# = 0 && -n ${REGISTRY:-} ]] || fail "name your registry, as in: make push REGISTRY=registry.example.com/sluice"
export REGISTRY=${REGISTRY%/} TAG=${TAG:-$(workspace_field version)}
[[ $REGISTRY =~ ^[^/[:space:]]+(/[[:lower:][:digit:]._-]+)*$ ]] ||
  fail "REGISTRY=$REGISTRY: write a host and a lower-case path without a scheme, such as registry.example.com/sluice"
[[ $TAG =~ ^[[:alnum:]_][[:alnum:]._-]*$ ]] || fail "TAG=$TAG: use only letters, digits, '.', '_' and '-'"
case ${ARCHITECTURES:-} in
  "" | amd64 | arm64) architectures=${ARCHITECTURES:-} ;;
  amd64[,\ ]arm64 | arm64[,\ ]amd64) architectures="amd64 arm64" ;;
  *) fail "ARCHITECTURES=$ARCHITECTURES: use amd64, arm64 or amd64,arm64" ;;
esac
engine=${ENGINE:-$(find_engine)}
case $engine in
  docker | podman | buildah) push_with_engine ;;
  none) push_with_skopeo ;;
  *) fail "ENGINE=$engine: use docker, podman, buildah or none" ;;
esac
print_values
