#!/usr/bin/env bash
# Runs use_page.py with the Playwright that `setup.sh browser` installs. Usage: use_page.sh URL [TEST...]
set -euo pipefail
python=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/tools/playwright/bin/python
[ -x "$python" ] || { echo "Playwright is missing; run ./setup.sh browser" >&2; exit 1; }
exec "$python" "$(dirname "$0")/use_page.py" "$@"
