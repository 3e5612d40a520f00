#!/bin/sh
# Runs a test binary in a new network namespace that has only a loopback interface. Usage: test-runner.sh PROGRAM [ARGUMENT...]
#
# .cargo/config.toml makes this script the runner of `cargo test`, `cargo nextest` and `cargo run`.
set -eu

# `cargo run` starts its programs from the profile's directory. They are no tests, and make the namespaces that they need.
case ${1%/*} in
  */debug | */release) exec "$@" ;;
esac

# The kernel shares the CPUs among sessions before it looks at nice values, so a background test needs its own session.
if [ "${NEXTEST_TEST_GROUP:-}" = background ]; then
  set -- setsid --wait setpriv --pdeathsig KILL \
    sh -c 'echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$@"' sh "$@"
fi

if [ "$(id -u)" = 0 ]; then
  options=--net
  start='ip link set lo up && exec "$@"'
else
  # A user namespace grants the capabilities for the setup. The test itself gets none.
  options='--net --map-current-user --keep-caps'
  start='ip link set lo up && exec setpriv --inh-caps=-all --ambient-caps=-all -- "$@"'
fi

# shellcheck disable=SC2086 # $options holds several words.
if [ "${SLUICE_SKIP_PRIVILEGED:-}" = 1 ] && ! unshare $options true 2>/dev/null; then
  # Such a process cannot change the machine's interfaces either.
  echo "$0: cannot create a network namespace; the test shares the machine's network" >&2
  exec "$@"
fi
# shellcheck disable=SC2086
exec unshare $options -- sh -c "$start" sh "$@"
