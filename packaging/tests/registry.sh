# shellcheck shell=bash
# Runs a registry on the loopback interface of a test's network namespace, and checks its images. The tests source this file.

# shellcheck source=packaging/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
REGISTRY_HOST=127.0.0.1:5000
unset REGISTRY TAG ARCHITECTURES ENGINE BUILD_FLAGS PUSH_FLAGS PREBUILT SKOPEO HELM_FLAGS MAKEFLAGS

fail() { echo "FAILED: $*" >&2; exit 1; }

# enter_namespaces ARGUMENT…: restarts the calling script with only a loopback interface. Its processes end when it exits.
enter_namespaces() {
  [ "$$" = 1 ] || exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
  ip link set lo up
}

# start_registry [PREFIX…]: keeps its files in the current directory. PREFIX is a command that enters a network namespace.
start_registry() {
  echo "{version: 0.1, http: {addr: '$REGISTRY_HOST'}, storage: {filesystem: {rootdirectory: '$PWD/storage'}}}" >registry.yaml
  "$@" docker-registry serve registry.yaml >registry.log 2>&1 &
  disown
  "$@" socat /dev/null "TCP:$REGISTRY_HOST,retry=100,interval=0.1" || fail "the registry does not start: $(cat registry.log)"
}

# expect_error TEXT COMMAND…
expect_error() {
  ! "${@:2}" >error 2>&1 || fail "${*:2} succeeds"
  grep -qF "$1" error || fail "${*:2} does not report '$1': $(cat error)"
}

images_in() { sed -n 's/^ *image: "\?\([^"]*\)"\?$/\1/p' "$1" | sort -u; }

# pull_chart_images ARCHITECTURES HELM-ARGUMENT…: unpacks the three images that a chart names into pulled/ARCHITECTURE.
# Its six kinds of pod must select the architecture if there is only one, and none otherwise.
pull_chart_images() {
  local images image arch selected expected="$1 $1 $1 $1 $1 $1"
  [[ $1 != *" "* ]] || expected=""
  run_helm template --kube-version 1.34.0 "${@:2}" >rendered.yaml
  selected=$(sed -n 's,^ *kubernetes.io/arch:,,p' rendered.yaml | xargs)
  [ "$selected" = "$expected" ] || fail "the images are for $1, but the pods select '$selected'"
  mapfile -t images < <(images_in rendered.yaml)
  [ ${#images[@]} = 3 ] || fail "the chart names the images ${images[*]}"
  rm -rf pulled
  for image in "${images[@]}"; do
    [[ $image = "$REGISTRY_HOST"/* ]] || fail "the chart takes $image from another registry"
    for arch in $1; do
      mkdir -p "pulled/$arch"
      skopeo --override-arch "$arch" copy --quiet --src-tls-verify=false "docker://$image" docker-archive:image.tar
      [ "$(skopeo inspect --format '{{.Architecture}}' docker-archive:image.tar)" = "$arch" ] || fail "$image is not for $arch"
      tar --extract --to-stdout --wildcards --exclude '*/layer.tar' --file image.tar '*.tar' |
        tar --extract --ignore-zeros --directory "pulled/$arch" "$(basename "${image%:*}")"
      rm image.tar
    done
  done
}
