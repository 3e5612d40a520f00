//! Migrates the records of opening and closing connections (`ebpf/abi/src/handshake.rs`).

use std::io;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use sluice_abi::handshake::{self, Group, TICK_SHIFT};

use crate::bpf;

/// The pin of releases up to 0.5.0. Its map has one entry for each group, without a time.
pub const FORMER_HANDSHAKES: &str = "handshakes";

/// Copies the entries of the former map into their groups, with the current time. An entry is lost if its group is full.
pub fn migrate_handshakes(former: BorrowedFd<'_>, groups: BorrowedFd<'_>) -> io::Result<()> {
    let now = now_ticks()?;
    let values = bpf::array_values(former)?;
    let entries = values.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word));
    for (index, entry) in (0..handshake::GROUPS).zip(entries).filter(|(_, entry)| *entry != 0) {
        let mut group = read_group(groups, index)?;
        if handshake::find(group, entry).is_none()
            && let Some(position) = handshake::vacancy(group, now)
        {
            group[position] = handshake::stamped(entry, now);
            bpf::update(groups, &index.to_ne_bytes(), bytemuck::bytes_of(&group))?;
        }
    }
    Ok(())
}

fn read_group(groups: BorrowedFd<'_>, index: u32) -> io::Result<Group> {
    let mut group = Group::default();
    bpf::lookup(groups, &index.to_ne_bytes(), bytemuck::bytes_of_mut(&mut group))?;
    Ok(group)
}

fn now_ticks() -> io::Result<u16> {
    let now = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE)?);
    Ok((now.as_nanos() >> TICK_SHIFT) as u16)
}
