#!/bin/sh
# Runs a daemon of the FRR that setup.sh has unpacked. Usage: frr.sh DIRECTORY DAEMON
#
# The daemons of one router share DIRECTORY. Each reads DAEMON.conf there, and takes commands on the socket DAEMON.vty.
# Start them only in a test's network namespace, because zebra changes the routing table.
set -eu
directory=$1 daemon=$2

root=${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/tools/frr
[ -d "$root" ] || { echo "$0: there is no FRR in $root: run ./setup.sh test" >&2; exit 1; }
libraries=$root/usr/lib/$(uname -m)-linux-gnu
export LD_LIBRARY_PATH="$libraries:$libraries/frr"

set -- --user root --group root --log stdout --limit-fds 1024 --vty_port 0 --vty_socket "$directory" \
  --socket "$directory/zebra.api" --pid_file "$directory/$daemon.pid"
if [ "$daemon" != mgmtd ]; then
  touch "$directory/$daemon.conf"
  set -- "$@" --config_file "$directory/$daemon.conf"
fi

# Without mgmtd, the zebra of FRR 10 logs errors in a busy loop. FRR 8 has no such daemon.
if [ "$daemon" = zebra ] && [ -x "$root/usr/lib/frr/mgmtd" ]; then
  setpriv --pdeathsig KILL "$0" "$directory" mgmtd &
fi

# FRR needs the group frrvty, and writes to fixed paths. Private mounts keep both off the machine.
printf 'root:x:0:\nfrrvty:x:900:root\n' >"$directory/$daemon.group"
mkdir -p "$directory/run"
# shellcheck disable=SC2016 # The inner shell expands these.
exec unshare --mount sh -ec '
  mount --bind "$0/$1.group" /etc/group
  mount -t tmpfs none /var/tmp
  mount -t tmpfs none /run
  for path in /etc/frr /var/lib/frr; do [ ! -d "$path" ] || mount -t tmpfs none "$path"; done
  mkdir /run/frr
  mount --bind "$0/run" /run/frr
  shift
  exec "$@"' "$directory" "$daemon" "$root/usr/lib/frr/$daemon" "$@"
