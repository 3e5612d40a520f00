//! A tcpdump expression.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PcapFilter {
    /// The expression as the user wrote it.
    pub expression: String,
    /// The program that libpcap compiled for Ethernet frames.
    pub instructions: Vec<ClassicInstruction>,
}

/// An instruction of classic BPF: opcode, the jump distances if true and if false, and the constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicInstruction(pub u16, pub u8, pub u8, pub u32);
