//! Attaches to and lists tcx chains, the ordered programs at an interface's ingress or egress.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use super::link::LINK_CREATE;
use super::syscall::{call, call_for_fd};

pub const ATTACH_TCX_INGRESS: u32 = 46;
pub const ATTACH_TCX_EGRESS: u32 = 47;
const PROG_QUERY: libc::c_int = 16;
/// `BPF_F_BEFORE`, `BPF_F_AFTER` and `BPF_F_LINK`.
const BEFORE: u32 = 1 << 3;
const AFTER: u32 = 1 << 4;
const RELATIVE_TO_LINK: u32 = 1 << 13;
/// The longest chain that the kernel allows (`BPF_MPROG_MAX`).
const MAX_PROGRAMS: usize = 64;

/// Attaches directly after the link `after`, or at the front of the chain.
///
/// Fails with `EEXIST` if the program is already in the chain, and with `EINVAL` before Linux 6.6, which has no tcx.
pub fn tcx_link_create(
    program: BorrowedFd<'_>,
    ifindex: u32,
    attach_type: u32,
    after: Option<BorrowedFd<'_>>,
) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Create {
        program: u32,
        ifindex: u32,
        attach_type: u32,
        flags: u32,
        relative: u32,
        padding: u32,
        revision: u64,
    }
    let mut attr = Create {
        program: program.as_raw_fd() as u32,
        ifindex,
        attach_type,
        flags: if after.is_some() { AFTER | RELATIVE_TO_LINK } else { BEFORE },
        relative: after.map_or(0, |link| link.as_raw_fd() as u32),
        padding: 0,
        revision: 0,
    };
    call_for_fd(LINK_CREATE, &mut attr)
}

/// Returns the ids of the chain's programs in the order in which they run.
pub fn tcx_programs(ifindex: u32, attach_type: u32) -> io::Result<Vec<u32>> {
    /// The kernel writes the last field whatever size it is given, so the layout must be complete.
    #[repr(C)]
    #[derive(Default)]
    struct Query {
        ifindex: u32,
        attach_type: u32,
        query_flags: u32,
        attach_flags: u32,
        program_ids: u64,
        count: u32,
        padding: u32,
        program_flags: u64,
        link_ids: u64,
        link_flags: u64,
        revision: u64,
    }
    let mut ids = vec![0u32; MAX_PROGRAMS];
    let mut attr = Query {
        ifindex,
        attach_type,
        program_ids: ids.as_mut_ptr() as u64,
        count: MAX_PROGRAMS as u32,
        ..Query::default()
    };
    call(PROG_QUERY, &mut attr)?;
    ids.truncate(attr.count as usize);
    Ok(ids)
}
