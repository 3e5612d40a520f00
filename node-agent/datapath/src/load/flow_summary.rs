//! Rebuilds the summary of the flow table. The recorder keeps it up to date in between.

use std::io;
use std::os::fd::BorrowedFd;

use sluice_abi::{FLOW_BUCKETS, PEER_BUCKETS, SUMMARY_BATCH};

use super::run::test_run;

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
