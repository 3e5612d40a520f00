//! A tcpdump expression.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PcapFilter {
    /// As the user wrote it.
    pub expression: String,
    /// What libpcap compiled it to, for Ethernet frames.
    pub instructions: Vec<ClassicInstruction>,
}

/// An instruction of classic BPF: opcode, the jump distances if true and if false, and the constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicInstruction(pub u16, pub u8, pub u8, pub u32);
