#!/usr/bin/env bash
# Runs `cargo nextest run` without the tests that need a newer kernel, and names them at the end. Usage: run-tests.sh [ARGUMENT...]
set -euo pipefail
kernel=$(uname -r)
skips=() report="" is_missing=false
while read -r word feature; do
  case $word in
    "" | "#"*) ;;
    [0-9]*)
      need="needs Linux $word for $feature" is_missing=false
      printf '%s\n' "$word" "$kernel" | sort --version-sort --check=quiet || is_missing=true
      ;;
    *) ! $is_missing || { skips+=(--skip "$word"); report+="        SKIP $word ($need)"$'\n'; } ;;
  esac
done <"$(dirname "$(readlink -f "$0")")/../../.config/newer-kernels.txt"

[ -n "$report" ] || exec cargo nextest run "$@"
trap 'printf "These tests cannot run on Linux %s:\n%s" "$kernel" "$report" >&2' EXIT
[[ " $* " == *" -- "* ]] || skips=(-- "${skips[@]}")
cargo nextest run "$@" "${skips[@]}"
