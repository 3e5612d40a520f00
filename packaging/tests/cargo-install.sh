#!/usr/bin/env bash
# cargo-install.sh TARGET-DIR: installs the CLI from the current commit with `cargo install --git`, and drops packets with it.
# The build is unoptimized, so that it can reuse the dependencies in TARGET-DIR.
# Cargo moves the program out of TARGET-DIR/debug. The next `cargo build` restores it.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
target=$(readlink -m "$1")
repository=$(git -C "$here" rev-parse --path-format=absolute --git-common-dir)
commit=$(git -C "$here" rev-parse HEAD)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"

cargo install --quiet --locked --git "file://$repository" --rev "$commit" kubectl-sluice \
  --debug --target-dir "$target" --root "$scratch"
"$here/standalone.sh" "$scratch/bin/kubectl-sluice"
echo "ok: the CLI from cargo install drops packets"
