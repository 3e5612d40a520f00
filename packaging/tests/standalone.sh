#!/usr/bin/env bash
# standalone.sh PROGRAM: runs a copy of an installed kubectl-sluice in a sandbox, and checks that `standalone` drops packets.
set -euo pipefail
# shellcheck source=packaging/tests/sandbox.sh
. "$(dirname "$(readlink -f "$0")")/sandbox.sh"
enter_sandbox "$@"

install -D "$1" /run/bin/kubectl-sluice
export PATH=/run/bin:/usr/sbin:/usr/bin
hide_checkout
mkdir /run/policies
write_policy /run/policies

kubectl-sluice standalone --policies /run/policies >/run/logs/standalone 2>&1 &
expect_drops
stop $!
kubectl-sluice standalone --detach
expect_replies $BLOCKED 5
