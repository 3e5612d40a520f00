#!/usr/bin/env bash
# Runs shellcheck on shell scripts, ruff on Python, and mypy on Python outside of tests. Skips the files in unlinted.txt.
set -euo pipefail
# Without UTF-8, shellcheck fails when it quotes a line that is not ASCII.
export LC_ALL=C.UTF-8
cd "$(dirname "$(readlink -f "$0")")/../.."
cache=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}
linters=$cache/tools/python/bin

# scripts EXTENSION INTERPRETER: lists the files with that extension or with that interpreter in their first line.
scripts() {
  {
    git ls-files --cached --others --exclude-standard -- "*.$1"
    git grep --untracked -I --line-number -E "^#!/.*[/ ]$2( |$)" | sed -n 's/:1:#!.*//p'
  } | sort -u | { grep -vxFf e2e/scripts/unlinted.txt || true; }
}

failed=0
scripts sh '(ba)?sh' | xargs -r -d '\n' shellcheck || failed=1
scripts py 'python3?' | xargs -r -d '\n' "$linters/ruff" check --no-cache --quiet --line-length 120 --target-version py315 || failed=1
scripts py 'python3?' | sed -E '\,(^|/)(tests/|test_[^/]*$),d' |
  xargs -r -d '\n' "$linters/mypy" --strict --python-version 3.15 --scripts-are-modules --no-error-summary --cache-dir "$cache/mypy" || failed=1
exit "$failed"
