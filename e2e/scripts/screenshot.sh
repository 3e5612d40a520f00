#!/usr/bin/env bash
# Takes the README's screenshot of the live page: two floods at a demo cluster with the default policy.
# Usage: screenshot.sh PROGRAMS OUTPUT.png
set -euo pipefail
[ $# = 2 ] || { sed -n '2,3s/^# //p' "$0" >&2; exit 2; }
# The browser and the page get a loopback interface, and no other network.
[ -n "${SLUICE_ISOLATED:-}" ] || SLUICE_ISOLATED=1 exec unshare --net "$0" "$@"
ip link set lo up
export CLUSTER=screenshot-$$
demo=$(dirname "$(readlink -f "$0")")/../cluster/demo
scratch=$(mktemp -d)
trap 'jobs -p | xargs -r kill; "$demo/../down.sh"; rm -rf "$scratch"' EXIT

"$demo/up.sh" --owner $$ "$1"
eval "$("$demo/env.sh")"
kubectl apply -f "$demo/protection.yaml"
kubectl wait --for=condition=Ready xdpprotection/edge --timeout 2m

client curl -s --rate 100/s 'http://172.30.0.200/[1-20000]' >/dev/null &
kubectl sluice ui >"$scratch/ui.log" 2>&1 &
sleep 45
flood ntp 172.30.0.11 --rate 30000 --seconds 150 &
sleep 40
flood syn 172.30.0.200 --rate 30000 --seconds 110 &
sleep 35
# The browser must not take the CPU from the floods.
timeout 60 nice -n 19 chromium --headless --no-sandbox --disable-gpu --disable-background-networking --log-level=3 --user-data-dir="$scratch/chromium" \
  --force-dark-mode --hide-scrollbars --window-size=1280,900 --virtual-time-budget=3000 --screenshot="$2" \
  "$(grep -o -m 1 'http://127[^ ]*' "$scratch/ui.log")"
