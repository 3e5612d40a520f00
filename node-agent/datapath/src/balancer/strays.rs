//! Reads the deadlines of this node's [strays](sluice_abi::strays).

use std::io;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use sluice_abi::strays::{self, GROUPS, TIME_SHIFT};

use crate::bpf;

/// Returns a bit for each group that has strays.
pub fn read_strays(map: BorrowedFd<'_>) -> io::Result<u64> {
    let mut deadlines = [0; GROUPS];
    bpf::lookup(map, &0u32.to_ne_bytes(), bytemuck::cast_slice_mut(&mut deadlines))?;
    let now = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE)?);
    Ok(strays::groups(&deadlines, (now.as_nanos() >> TIME_SHIFT) as u32))
}
