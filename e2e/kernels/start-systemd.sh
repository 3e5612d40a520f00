#!/bin/bash
# Replaces the guest's first process with systemd, which then runs the command of boot.sh. All changes stay in the guest's memory.
set -eu
[[ $$ = 1 && -d /run/job ]] || { echo "start-systemd.sh runs only as the first process of a guest" >&2; exit 2; }

# The guest has this machine's files, but must not start its services or take itself for a container.
rm -rf /etc/systemd/system/* /etc/rc?.d /etc/fstab /etc/hostname /.dockerenv /run/.containerenv
# These would wait for udev, or walk through this machine's files.
for unit in getty.target timers.target systemd-tmpfiles-setup.service systemd-journal-flush.service; do
    ln -s /dev/null "/etc/systemd/system/$unit"
done

mkdir /etc/systemd/system/multi-user.target.wants
ln -s ../job.service /etc/systemd/system/multi-user.target.wants/
cat > /etc/systemd/system/job.service <<UNIT
[Unit]
# The job configures the network. multi-user.target does not wait for units without default dependencies.
After=multi-user.target network-pre.target
[Service]
Environment=PATH=$PATH HOME=$HOME
ExecStart=/bin/bash /run/job/command
UNIT

bash /run/job/before < /dev/null 2>&1 | tee /dev/vport* > /dev/null
[ "${PIPESTATUS[0]}" = 0 ]
exec /lib/systemd/systemd --unit=multi-user.target
