//! The conventions by which the agent joins compiled code and generated comparisons into the fast path.
//!
//! The object file has a program `fast_NAME`, or `fast_NAME_SHAPE`, for each part. The agent copies its instructions.
//!
//! * A **stage** ends with a verdict, or jumps to a later stage. It takes the context, the address of the IP header, the address of the
//!   CPU's packet count, a [`Decision`] and one word of its own.
//! * A **step** belongs to one rule, and returns a [`defence_result`](crate::defence_result) to the generated code.

use crate::shape::Shape;

/// The stages that others jump to, in the order of the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The generated code of a shape. It takes no decision.
    Rules,
    /// The rules have passed the packet. The last word is the decision of a Challenge rule that has chosen it.
    Passed,
    /// The last word has the armed rules that the index has excluded.
    Armed,
    /// Challenges a SYN or truncates a query. The last word is the decision of the rule that asks for it.
    Reply,
    /// The last word is the address of the balancer image. Each family has one such stage.
    Balance,
    /// This stage and the next two serve all shapes, and have the number of the first.
    Drop,
    /// Leaves a packet that the rules have passed to the pipeline.
    Resume,
    /// It takes the context and a [`handover`](crate::handover).
    Pipeline,
}

/// The helper numbers from here on stand for jumps. No kernel has them.
pub const FIRST_JUMP: i32 = 0x7e00_0000;

impl Stage {
    /// Returns the helper number that stands for a jump to the stage.
    pub const fn jump(self, shape: Shape) -> i32 {
        let number = match self {
            Stage::Rules | Stage::Passed | Stage::Armed | Stage::Reply => shape.number,
            Stage::Balance => shape.family().number,
            Stage::Drop | Stage::Resume | Stage::Pipeline => 0,
        };
        FIRST_JUMP + (self as usize * Shape::COUNT + number) as i32
    }
}

/// An entry and its counter slot.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Decision(pub u32);

impl Decision {
    /// No rule has matched.
    pub const NONE: Decision = Decision(u32::MAX);
    /// The packet is at a failsafe port, and has not met the rules.
    pub const AT_FAILSAFE: Decision = Decision(u16::MAX as u32);

    pub const fn new(entry: u32, slot: u32) -> Decision {
        const { assert!(crate::MAX_SLOTS < u16::MAX as u32) };
        Decision(entry << 16 | slot)
    }

    pub const fn entry(self) -> u32 {
        self.0 >> 16
    }

    pub const fn has_slot(self) -> bool {
        self.slot() != Decision::NONE.slot()
    }

    pub const fn slot(self) -> u32 {
        self.0 & 0xffff
    }
}

/// The instruction `register ^= DIRECT_VALUE` follows a load of a map with one element. The agent makes that load yield the address of
/// the element.
pub const DIRECT_VALUE: i32 = 0x7d00_0000;
