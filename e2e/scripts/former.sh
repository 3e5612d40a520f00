#!/usr/bin/env bash
# Prints the directory with the programs of another commit. Usage: former.sh COMMIT [bench]
#
# Builds them once for each commit, and keeps them in $SLUICE_CACHE/former. With `bench`, it builds that commit's benchmark instead.
set -euo pipefail
[[ ${1:--} != -* && ${2:-bench} = bench ]] || { echo "usage: former.sh COMMIT [bench]" >&2; exit 2; }
cd "$(dirname "$(readlink -f "$0")")/../.."
commit=$(git rev-parse --quiet --verify "$1^{commit}") ||
  { echo "former.sh: this clone has no commit $1; if it is shallow, run git fetch --unshallow" >&2; exit 1; }
cache=$(realpath -m "${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/former")
directory=$cache/$commit${2:+-bench}
programs=(sluice-operator sluice-agent kubectl-sluice)
if [ -n "${2:-}" ]; then
  programs=(bench)
  # Release 0.5.0 has a separate program for `bench rows`, which ignores its arguments.
  ! git cat-file -e "$commit:e2e/src/bin/bench-rows.rs" 2>/dev/null || programs=(bench-rows)
fi

build() {
  local work=$cache/build own=${CARGO_TARGET_DIR:-target}/debug program tools
  echo "==> building the programs of $commit (once)"
  rm -rf "$work"
  mkdir -p "$work/target/debug" "$work/programs"
  # Most dependencies are the same as this checkout's. The sources get newer times, so cargo builds all of the commit's own crates.
  [ ! -d "$own/build" ] || cp --archive --reflink=auto "$own/build" "$work/target/debug/"
  git archive "$commit" | tar --extract --touch --directory "$work"
  # Earlier releases pin another toolchain, or none.
  ./setup.sh former
  tools=$(packaging/toolchain.sh directory)
  ln -s "$tools/bin/bpf-linker" "$work/target/"
  export BPF_RUSTC=$tools/bin/rustc BPF_CARGO=$tools/bin/cargo LIBPCAP_SOURCE=$tools/libpcap PATH=$work/target:$PATH
  # The Makefile explains --examples.
  env --chdir="$work" CARGO_TARGET_DIR="$work/target" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
    cargo build --locked --workspace --examples "${programs[@]/#/--bin=}"
  for program in "${programs[@]}"; do mv "$work/target/debug/$program" "$work/programs/${program%-rows}"; done
  mv "$work/programs" "$directory"
  rm -rf "$work"
}

mkdir -p "$cache"
exec 9>"$cache/.lock"
flock 9
[ -d "$directory" ] || build >&2
echo "$directory"
