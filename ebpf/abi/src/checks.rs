//! The interface between the compiled program and the match programs that the agent generates.

/// Maximum number of rules with match programs on one node.
pub const MAX_CHECKED_RULES: usize = 128;

/// Offsets in the parsed packet, which generated code receives. The fields have 32 bits, except the last.
pub mod packet_field {
    pub const LENGTH: usize = 32;
    /// One of `kind::WHOLE` to `kind::LATER_TINY`.
    pub const FRAGMENT: usize = 44;
    pub const NETWORK: usize = 76;
    pub const TRANSPORT: usize = 80;
    pub const END: usize = 84;
    /// The complement of the result of the `dns` or `p0f` program, or 0 before it has run.
    pub const UNMATCHED: usize = 104;
}
