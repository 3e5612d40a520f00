//! The names under which an egress helper program is attached and pinned.

/// Identifies a helper program's attachments, so that the next process finds them.
#[derive(Clone, Copy)]
pub struct Role {
    pub program: &'static str,
    /// The directory of the pins, below the root.
    pub directory: &'static str,
    /// Tells its clsact filter from others of the same priority.
    pub handle: u16,
}
