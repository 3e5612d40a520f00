#!/usr/bin/env bash
# web-image.sh OUT.tar: builds web.c into the image localhost/web:1.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
program=$(mktemp)
trap 'rm -f "$program"' EXIT
cc -Os -static -pthread -o "$program" "$here/web.c"
"$here/mkimage.py" "$1" localhost/web:1 /web "$program=/web"
