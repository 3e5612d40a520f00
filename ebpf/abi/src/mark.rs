//! Packet marks. XDP runs before the skb exists, so it stores the mark in the frame's metadata. A program at
//! the same interface's tcx ingress copies it to the skb.

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Mark {
    /// Has no bits outside `mask`.
    pub value: u32,
    pub mask: u32,
}

/// The XDP metadata that directly precedes the frame.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkMetadata {
    /// [`MARK_TAG`], which distinguishes this from the metadata of other programs.
    pub tag: u32,
    pub mark: Mark,
}

/// "SLMK" in memory.
pub const MARK_TAG: u32 = u32::from_le_bytes(*b"SLMK");
