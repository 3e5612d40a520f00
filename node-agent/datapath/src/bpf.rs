//! Wraps the raw bpf(2) commands that aya does not offer.
//!
//! These are compare-and-swap on links, object info by file descriptor, map freezing, and element access as bytes and in batches.
//! Layouts follow `union bpf_attr` in `include/uapi/linux/bpf.h`; the kernel accepts a prefix of it.

mod info;
mod link;
mod map;
mod syscall;
mod tcx;

pub use info::{
    LINK_TYPE_TCX, MAP_TYPE_PROG_ARRAY, PROG_TYPE_XDP, ProgramInfo, link_info, map_info, program_by_id,
    program_info,
};
pub use link::{LinkMode, is_below_program, link_create, link_detach, link_update, raw_tracepoint_open};
#[cfg(feature = "bench")]
pub use map::update_per_cpu;
pub use map::{
    array_range, array_values, create_map, delete, freeze, holds, inner_id, is_frozen, lookup,
    per_cpu_elements, read_all, remove_inner, update, update_batch, zero_per_cpu,
};
pub use syscall::{call, call_for_fd, object_name};
pub use tcx::{ATTACH_TCX_EGRESS, ATTACH_TCX_INGRESS, tcx_link_create, tcx_programs};

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const OBJ_PIN: libc::c_int = 6;
const OBJ_GET: libc::c_int = 7;

/// The type of a BPF object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Map,
    Program,
    Link,
}

#[repr(C)]
struct ObjectAttr {
    path: u64,
    fd: u32,
    flags: u32,
}

/// Opens a pinned object. This needs write access to the pin, but no capability. Fails with `InvalidData` if
/// the object is of another kind.
pub fn get(path: &Path, kind: Kind) -> io::Result<OwnedFd> {
    let name = CString::new(path.as_os_str().as_bytes())?;
    let fd = call_for_fd(OBJ_GET, &mut ObjectAttr { path: name.as_ptr() as u64, fd: 0, flags: 0 })?;
    if kind_of(&fd)? != Some(kind) {
        let message = format!("{} is not a BPF {kind:?}", path.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(fd)
}

/// Pins an object so that it outlives this process. bpffs rejects names that contain dots (`EPERM`).
pub fn pin(object: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
    let name = CString::new(path.as_os_str().as_bytes())?;
    let mut attr = ObjectAttr { path: name.as_ptr() as u64, fd: object.as_raw_fd() as u32, flags: 0 };
    call(OBJ_PIN, &mut attr).map(drop)
}

/// Returns the kernel's id, which is unique among the existing objects of this kind.
pub fn id(object: BorrowedFd<'_>, kind: Kind) -> io::Result<u32> {
    match kind {
        Kind::Map => map_info(object).map(|info| info.id),
        Kind::Program => program_info(object).map(|info| info.id),
        Kind::Link => link_info(object).map(|info| info.id),
    }
}

/// Reads the kind from procfs. The info command cannot tell it, because the layout of its result depends on
/// the kind.
fn kind_of(fd: &OwnedFd) -> io::Result<Option<Kind>> {
    let target = std::fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd()))?;
    Ok(match target.to_str() {
        Some("anon_inode:bpf-map") => Some(Kind::Map),
        Some("anon_inode:bpf-prog") => Some(Kind::Program),
        Some("anon_inode:bpf_link" | "anon_inode:bpf-link") => Some(Kind::Link),
        _ => None,
    })
}
