#!/usr/bin/env bash
# Builds the programs of another commit into DIRECTORY/debug: former.sh COMMIT DIRECTORY [bench].
# With `bench`, it builds only the rows of that commit's packet benchmark.
set -euo pipefail
commit=$1
mkdir -p "$2"
directory=$(realpath "$2")
cd "$(dirname "$(readlink -f "$0")")/../.."

rm -rf "$directory/source"
mkdir "$directory/source"
git archive "$commit" | tar --extract --directory "$directory/source"
programs=(--bin sluice-operator --bin sluice-agent --bin kubectl-sluice)
if [[ ${3:-} == bench ]]; then
    rows=e2e/src/bin/bench-rows.rs
    [[ -e $directory/source/$rows ]] || cp --preserve=timestamps "$rows" "$directory/source/$rows"
    programs=(--bin bench-rows)
fi
cd "$directory/source"
CARGO_TARGET_DIR=$directory cargo build "${programs[@]}"
