#!/usr/bin/env bash
# Runs a command as root, through sudo if necessary. Usage: as-root.sh COMMAND [ARGUMENT...]
#
# The command keeps the user's PATH, Sluice's cache and the settings of the test cluster.
set -euo pipefail
[ "$(id -u)" != 0 ] || exec "$@"
command -v sudo >/dev/null || { echo "This step needs root, and sudo is not installed: $*" >&2; exit 1; }
export SLUICE_CACHE=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}
kept=()
for name in PATH "${!SLUICE_@}" "${!CLUSTER@}"; do kept+=("$name=${!name}"); done
# The user must be able to enter the directories that the command creates.
umask 022
exec sudo --prompt "Sluice needs root for ${1##*/}. Password for %p: " env "${kept[@]}" "$@"
