//! Writes the limits on the node's challenges. `ebpf/abi/src/reply.rs` describes the map.

use std::io;
use std::num::NonZeroU32;
use std::os::fd::BorrowedFd;

use sluice_abi::reply::{self, BUDGET_ROW, Row};

use crate::bpf;

/// The index that a packet carries, and a MAC address from which a reply may leave there.
pub type ReplySource = (u32, [u8; 6]);

/// The CPUs write to the budget at most about twice this often per second.
const BATCHES_PER_SECOND: u32 = 8_192;

/// The map `REPLIES`.
pub struct ReplyLimits<'a>(pub BorrowedFd<'a>);

impl ReplyLimits<'_> {
    /// Sets the challenges per second. From then on, programs also reply only from the permitted sources.
    pub fn set_budget(&self, per_second: NonZeroU32) -> io::Result<()> {
        let mut row = Row::default();
        row[reply::INTERVAL] = 1_000_000_000u64.div_ceil(per_second.get().into());
        let batch_size = (per_second.get() / BATCHES_PER_SECOND).max(1);
        // The program needs a power of two, so round down.
        row[reply::BATCH_MASK] = (1 << batch_size.ilog2()) - 1;
        bpf::update(self.0, &BUDGET_ROW.to_ne_bytes(), bytemuck::bytes_of(&row))
    }

    /// Replaces the permitted sources. Among many thousands, the later ones may find no room.
    pub fn set_sources(&self, sources: &[ReplySource]) -> io::Result<()> {
        // All rows before that of the budget hold sources. A free word is 0.
        let mut rows = vec![Row::default(); BUDGET_ROW as usize];
        for &(ingress, [a, b, c, d, e, f]) in sources {
            let key = reply::key(ingress, u64::from_le_bytes([a, b, c, d, e, f, 0, 0]));
            let row = &mut rows[reply::row(key) as usize];
            if let Some(word) = row.iter_mut().find(|word| **word == 0 || **word == key) {
                *word = key;
            }
        }
        let indexes = Vec::from_iter(0..BUDGET_ROW);
        bpf::update_batch(self.0, bytemuck::cast_slice(&indexes), bytemuck::cast_slice(&rows), BUDGET_ROW)
    }
}
