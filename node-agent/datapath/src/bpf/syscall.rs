//! Invokes the bpf(2) system call.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

/// `attr` must have the `repr(C)` layout that `command` expects, and its pointers must be valid.
pub fn call<T>(command: libc::c_int, attr: &mut T) -> io::Result<RawFd> {
    // SAFETY: the kernel reads and writes at most `size_of::<T>()` bytes at `attr`, which is borrowed for the call.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(attr), size_of::<T>()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as RawFd) }
}

/// Like [`call`], for a command that returns a file descriptor.
pub fn call_for_fd<T>(command: libc::c_int, attr: &mut T) -> io::Result<OwnedFd> {
    let fd = call(command, attr)?;
    // SAFETY: the commands that use this return a new descriptor that has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Returns the name of a map or a program as the kernel takes it: at most 15 bytes, padded with zeros.
pub fn object_name(name: &str) -> [u8; 16] {
    let mut padded = [0; 16];
    let length = name.len().min(padded.len() - 1);
    padded[..length].copy_from_slice(&name.as_bytes()[..length]);
    padded
}
