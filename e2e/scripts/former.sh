#!/usr/bin/env bash
# Prints the directory with the programs of another commit. Usage: former.sh COMMIT [bench]
#
# Builds them once for each commit, and keeps them in $SLUICE_CACHE/former. With `bench`, it builds that commit's benchmark instead.
set -euo pipefail
[[ ${1:--} != -* && ${2:-bench} = bench ]] || { echo "usage: former.sh COMMIT [bench]" >&2; exit 2; }
cd "$(dirname "$(readlink -f "$0")")/../.."
commit=$(git rev-parse --quiet --verify "$1^{commit}") ||
  { echo "former.sh: this clone has no commit $1; if it is shallow, run git fetch --unshallow" >&2; exit 1; }
# The build runs in another directory, and looks for its toolchain in the cache.
SLUICE_CACHE=$(realpath -m "${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}")
export SLUICE_CACHE
cache=$SLUICE_CACHE/former
directory=$cache/$commit${2:+-bench}
programs=(sluice-operator sluice-agent kubectl-sluice)
[ -z "${2:-}" ] || programs=(bench)

build() {
  local work=$cache/build own=${CARGO_TARGET_DIR:-target}/debug program
  echo "==> building the programs of $commit (once)"
  rm -rf "$work"
  mkdir -p "$work/target/debug" "$work/programs"
  # Most dependencies are the same as this checkout's. The sources get newer times, so cargo builds all of the commit's own crates.
  [ ! -d "$own/build" ] || cp --archive --reflink=auto "$own/build" "$work/target/debug/"
  git archive "$commit" | tar --extract --touch --directory "$work"
  # Each commit pins its own toolchain.
  "$work/packaging/toolchain.sh" install
  PATH=$("$work/packaging/toolchain.sh" path)
  # The Makefile explains --examples.
  env --chdir="$work" CARGO_TARGET_DIR="$work/target" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
    cargo build --locked --workspace --examples "${programs[@]/#/--bin=}"
  for program in "${programs[@]}"; do mv "$work/target/debug/$program" "$work/programs/"; done
  mv "$work/programs" "$directory"
  rm -rf "$work"
}

mkdir -p "$cache"
exec 9>"$cache/.lock"
flock 9
[ -d "$directory" ] || build >&2
echo "$directory"
