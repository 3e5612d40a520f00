//! Creates, updates and detaches BPF links.
//!
//! Links are created by interface index, because the name may change concurrently. An XDP link is updated only if it still runs
//! the expected program.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use super::syscall::{call, call_for_fd};

const RAW_TRACEPOINT_OPEN: libc::c_int = 17;
pub(super) const LINK_CREATE: libc::c_int = 28;
const LINK_UPDATE: libc::c_int = 29;
const LINK_DETACH: libc::c_int = 34;
const ATTACH_XDP: u32 = 37;
/// `XDP_FLAGS_HW_MODE`.
const HARDWARE: u32 = 8;
/// The update fails with `EPERM` unless the link runs the named old program.
const REPLACE: u32 = 4;

/// The hook and mode of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkMode {
    /// XDP in the driver.
    Native,
    /// Generic XDP, after the kernel has allocated the socket buffer.
    Generic,
    /// The tcx ingress hook.
    TcIngress,
    /// The tcx egress hook.
    TcEgress,
}

impl LinkMode {
    /// `XDP_FLAGS_DRV_MODE`, `XDP_FLAGS_SKB_MODE`.
    pub(crate) fn flags(self) -> u32 {
        match self {
            LinkMode::Native => 4,
            LinkMode::Generic => 2,
            LinkMode::TcIngress | LinkMode::TcEgress => 0,
        }
    }
}

impl From<LinkMode> for sluice_plan::AttachMode {
    fn from(mode: LinkMode) -> Self {
        match mode {
            LinkMode::Native => sluice_plan::AttachMode::Native,
            LinkMode::Generic => sluice_plan::AttachMode::Generic,
            LinkMode::TcIngress | LinkMode::TcEgress => sluice_plan::AttachMode::Auto,
        }
    }
}

impl LinkMode {
    pub fn hook(self) -> sluice_plan::Hook {
        match self {
            LinkMode::Native | LinkMode::Generic => sluice_plan::Hook::Xdp,
            LinkMode::TcIngress => sluice_plan::Hook::TcIngress,
            LinkMode::TcEgress => sluice_plan::Hook::TcEgress,
        }
    }
}

/// Creates an XDP link.
///
/// # Errors
/// * `EBUSY` or `EEXIST`: the interface already has a program.
/// * `EEXIST`: an upper interface has a program.
/// * `EOPNOTSUPP`: the driver does not support XDP.
/// * `ERANGE`: the MTU is too large for the driver's XDP mode.
pub fn link_create(program: BorrowedFd<'_>, ifindex: u32, mode: LinkMode) -> io::Result<OwnedFd> {
    xdp_link_create(program, ifindex, mode.flags())
}

/// Whether an upper interface runs an XDP program, in which case the kernel attaches none to this one.
///
/// The probe is an attach with `XDP_FLAGS_HW_MODE`, which always fails because the program was not loaded for
/// offload. The kernel checks upper interfaces first (`dev_xdp_attach` in net/core/dev.c).
pub fn is_below_program(program: BorrowedFd<'_>, ifindex: u32) -> bool {
    let refused = xdp_link_create(program, ifindex, HARDWARE);
    refused.is_err_and(|error| error.raw_os_error() == Some(libc::EEXIST))
}

fn xdp_link_create(program: BorrowedFd<'_>, ifindex: u32, flags: u32) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Create {
        program: u32,
        ifindex: u32,
        attach_type: u32,
        flags: u32,
    }
    let mut attr = Create { program: program.as_raw_fd() as u32, ifindex, attach_type: ATTACH_XDP, flags };
    call_for_fd(LINK_CREATE, &mut attr)
}

/// Replaces the link's program atomically. Fails with `EPERM` if `old` is given and the link runs a different
/// program.
pub fn link_update(link: BorrowedFd<'_>, new: BorrowedFd<'_>, old: Option<BorrowedFd<'_>>) -> io::Result<()> {
    #[repr(C)]
    struct Update {
        link: u32,
        new: u32,
        flags: u32,
        old: u32,
    }
    let mut attr = Update {
        link: link.as_raw_fd() as u32,
        new: new.as_raw_fd() as u32,
        flags: if old.is_some() { REPLACE } else { 0 },
        old: old.map_or(0, |old| old.as_raw_fd() as u32),
    };
    call(LINK_UPDATE, &mut attr).map(drop)
}

/// Detaches the link, even if another process holds it open.
pub fn link_detach(link: BorrowedFd<'_>) -> io::Result<()> {
    let mut fd = link.as_raw_fd() as u32;
    call(LINK_DETACH, &mut fd).map(drop)
}

/// Runs a program at a trace point until the descriptor is closed. Needs CAP_PERFMON. Since Linux 4.17.
pub fn raw_tracepoint_open(name: &str, program: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Attr {
        name: u64,
        program: u32,
        padding: u32,
    }
    let name = CString::new(name)?;
    let mut attr = Attr { name: name.as_ptr() as u64, program: program.as_raw_fd() as u32, padding: 0 };
    call_for_fd(RAW_TRACEPOINT_OPEN, &mut attr)
}
