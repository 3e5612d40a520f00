//! Resets and rebuilds the summary of the flow table. The recorder keeps it up to date in between.

use std::io;
use std::os::fd::BorrowedFd;

use sluice_abi::{FLOW_BUCKETS, PEER_BUCKETS, SUMMARY_BATCH, SUMMARY_WORDS};

use super::run::test_run;
use crate::bpf;

/// Zeroes the summary. It then excludes no flow, so it is correct whatever the table holds.
pub fn reset(summary: BorrowedFd<'_>) -> io::Result<()> {
    let keys = Vec::from_iter(0..SUMMARY_WORDS);
    let zeros = vec![0; SUMMARY_WORDS as usize * size_of::<u64>()];
    bpf::update_batch(summary, bytemuck::cast_slice(&keys), &zeros, SUMMARY_WORDS)
}

/// Summarises every bucket. The kernel does it, because only its atomic operations are safe beside the recorder's.
pub fn rebuild(summariser: BorrowedFd<'_>) -> io::Result<()> {
    for first in (0..FLOW_BUCKETS + PEER_BUCKETS).step_by(SUMMARY_BATCH as usize) {
        // The frame begins with the first bucket of the batch.
        let mut frame = [0; 64];
        frame[..size_of::<u32>()].copy_from_slice(&first.to_ne_bytes());
        test_run(summariser, &frame, &mut [], 1, None)?;
    }
    Ok(())
}
