//! Tracks interfaces whose driver leaves no headroom for a packet mark.
//!
//! Packets on those interfaces pass unmarked.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;

use sluice_abi::Stat;

use crate::bpf::LinkMode;
use crate::counters::read_stat;
use crate::error::Result;

/// An attached XDP program. A different program or attach mode may have headroom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Running {
    pub program_id: u32,
    pub mode: LinkMode,
}

#[derive(Debug)]
pub struct MarkHeadroom {
    /// The last count of unmarked packets on each CPU.
    counts: Vec<u64>,
    /// The programs that have left packets unmarked, by interface index.
    without_headroom: BTreeMap<u32, Running>,
}

impl MarkHeadroom {
    /// Ignores the packets that were counted before this call.
    pub fn new(stats: BorrowedFd<'_>) -> Result<MarkHeadroom> {
        Ok(MarkHeadroom { counts: read_stat(stats, Stat::Unmarked)?, without_headroom: BTreeMap::new() })
    }

    /// Records the interfaces that left packets unmarked since the previous call. Returns whether one of them is new.
    ///
    /// `attached` maps a packet's interface to the one that the program is attached to.
    pub fn poll(
        &mut self,
        stats: BorrowedFd<'_>,
        attached: impl Fn(u32) -> u32,
        running: impl Fn(u32) -> Option<Running>,
    ) -> Result<bool> {
        let counts = read_stat(stats, Stat::Unmarked)?;
        // Each CPU notes the interface of its last unmarked packet.
        let last_interfaces = read_stat(stats, Stat::UnmarkedAt)?;
        let previous_counts = std::mem::replace(&mut self.counts, counts);

        let mut has_new_interface = false;
        for ((&count, previous_count), ifindex) in
            self.counts.iter().zip(previous_counts).zip(last_interfaces)
        {
            if count <= previous_count {
                continue;
            }
            let ifindex = attached(ifindex as u32);
            let Some(program) = running(ifindex) else { continue };
            let known_program = self.without_headroom.insert(ifindex, program);
            if known_program != Some(program) {
                has_new_interface = true;
            }
        }
        Ok(has_new_interface)
    }

    /// Discards the findings for replaced programs, and the packets counted since the last check.
    pub fn renew(&mut self, stats: BorrowedFd<'_>, running: impl Fn(u32) -> Option<Running>) -> Result<()> {
        self.counts = read_stat(stats, Stat::Unmarked)?;
        self.without_headroom.retain(|ifindex, program| running(*ifindex) == Some(*program));
        Ok(())
    }

    pub fn lacks_headroom(&self, ifindex: u32) -> bool {
        self.without_headroom.contains_key(&ifindex)
    }
}
