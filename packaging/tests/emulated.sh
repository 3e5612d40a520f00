#!/usr/bin/env bash
# emulated.sh BIN: runs the CLI and the operator from the directory BIN under qemu's user mode.
# That mode does not pass on the bpf() call, so this test cannot run the agent.
set -euo pipefail
# shellcheck source=packaging/tests/sandbox.sh
. "$(dirname "$(readlink -f "$0")")/sandbox.sh"
enter_sandbox "$@"
bin=$(readlink -f "$1")
qemu=$(emulator "$bin/kubectl-sluice")
PATIENCE=120

mkdir /run/policies
write_policy /run/policies
echo '  - {name: web, action: Drop, match: {pcap: tcp dst port 80}}' >>/run/policies/blocklist.yaml
await_output '^Drop: rule web ' "$qemu" "$bin/kubectl-sluice" explain -f /run/policies "ip src=$ALLOWED / tcp dport=80"

"$qemu" "$bin/sluice-operator" --source dir:/run/policies --data /run/operator >/run/logs/operator 2>&1 &
await_output '^blocklist ' "$qemu" "$bin/kubectl-sluice" status --data /run/operator
stop $!
echo "ok: the CLI and the operator run under $qemu"
