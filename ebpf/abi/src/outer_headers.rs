//! How the compiled and the generated code skip the headers in front of the IP header, on an interface without Ethernet.

/// The word of `__sk_buff::cb` that holds their length. No program can expect a value there when it starts.
pub const CONTROL_WORD: usize = 4;

/// Applies to an offset from the IP header before that length is added. A negative offset then stays beyond the end of every packet.
pub const OFFSET_MASK: u32 = 0x3fff_ffff;
