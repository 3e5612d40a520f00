//! The layout of the counters for XDP failures, which the kernel reports through tracepoints. They are
//! indexed by kind and cause.

/// Indexed by action: the program aborted, returned an unknown action, or returned one that the driver failed
/// to perform.
pub const EXCEPTION_ACTIONS: u32 = 0;
/// Failed XDP_TX transmissions, indexed by errno. Errno 0 means that the queue was full.
pub const EXCEPTION_TRANSMIT: u32 = EXCEPTION_ACTIONS + ERRNOS;
/// Failed transmissions on another interface, indexed in the same way.
pub const EXCEPTION_FORWARD: u32 = EXCEPTION_TRANSMIT + ERRNOS;
/// Frames that could not be redirected, by errno.
pub const EXCEPTION_REDIRECT: u32 = EXCEPTION_FORWARD + ERRNOS;
pub const EXCEPTIONS: u32 = EXCEPTION_REDIRECT + ERRNOS;

/// Elements of each kind, a power of two. The highest errno is 133. The last element counts values that are
/// out of range.
pub const ERRNOS: u32 = 256;
