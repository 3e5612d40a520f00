#!/usr/bin/env bash
# Prints the directory with the test images of some programs. Usage: cached-images.sh PROGRAMS [TAG]
#
# The images stay beside the programs. They are built again when a program or a recipe has changed.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
programs=$(readlink -f "$1")
tag=${2:-$(sed -n 's/^version = "\(.*\)"$/\1/p' "$here/../../Cargo.toml")}
images=$programs/test-images/$tag

mkdir -p "$images"
exec 9>"$images/lock"
flock 9
inputs=$(cksum "$programs"/{sluice-operator,sluice-agent,kubectl-sluice} "$here"/{images.py,mkimage.py,../../Dockerfile})
if [ "$inputs" != "$(cat "$images/inputs" 2>/dev/null)" ]; then
  rm -f "$images/inputs"
  REGISTRY=localhost TAG=$tag "$here/images.py" "$programs" "$images" >/dev/null
  echo "$inputs" >"$images/inputs"
fi
echo "$images"
