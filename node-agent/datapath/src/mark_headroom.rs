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
    counted: Vec<u64>,
    /// By interface index.
    found: BTreeMap<u32, Running>,
}

impl MarkHeadroom {
    /// Ignores the packets that were counted before this call.
    pub fn new(stats: BorrowedFd<'_>) -> Result<MarkHeadroom> {
        Ok(MarkHeadroom { counted: read_stat(stats, Stat::Unmarked)?, found: BTreeMap::new() })
    }

    /// Records the interfaces that left packets unmarked since the previous call. Returns whether one of them is new.
    ///
    /// `attached` maps a packet's interface to the one that the program is attached to.
    pub fn look(
        &mut self,
        stats: BorrowedFd<'_>,
        attached: impl Fn(u32) -> u32,
        running: impl Fn(u32) -> Option<Running>,
    ) -> Result<bool> {
        let counted = read_stat(stats, Stat::Unmarked)?;
        let places = read_stat(stats, Stat::UnmarkedAt)?;
        let before = std::mem::replace(&mut self.counted, counted);
        let grown = self.counted.iter().zip(before).zip(places).filter(|((now, before), _)| **now > *before);
        let mut found_new = false;
        for ((_, _), ifindex) in grown {
            let ifindex = attached(ifindex as u32);
            let Some(program) = running(ifindex) else { continue };
            found_new |= self.found.insert(ifindex, program) != Some(program);
        }
        Ok(found_new)
    }

    /// Discards the findings for replaced programs, and the packets counted since the last check.
    pub fn renew(&mut self, stats: BorrowedFd<'_>, running: impl Fn(u32) -> Option<Running>) -> Result<()> {
        self.counted = read_stat(stats, Stat::Unmarked)?;
        self.found.retain(|ifindex, program| running(*ifindex) == Some(*program));
        Ok(())
    }

    pub fn is_at(&self, ifindex: u32) -> bool {
        self.found.contains_key(&ifindex)
    }
}
