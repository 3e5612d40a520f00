//! The compiled parts of the fast path. `ebpf/abi/src/fast_path.rs` describes how the agent joins them with the generated rules.
//!
//! ```text
//! enter ─► rules ─► passed ─► armed ─► reply
//!            │        └─────────┴────► balance
//!            └───────────────────────► drop          Each stage may also leave the packet to the pipeline.
//! ```

mod stages;
mod steps;

use sluice_abi::fast_path::{Decision, Stage};
use sluice_abi::shape::Shape;
use sluice_abi::{Counted, Feature};

use crate::constants::enabled;
use crate::count::count_live;
use crate::frame::{Context, Frame, LOOPBACK, interface};
use crate::headers::Headers;

/// Defines a program `fast_NAME_NUMBER` for each shape with one of these numbers. Its arguments follow the context and the headers.
macro_rules! programs {
    ($name:ident for $numbers:tt $arguments:tt) => { programs!($name for $numbers $arguments -> u32); };
    ($name:ident for [$($number:literal)*] $arguments:tt -> $result:ty) => { $(programs!($name, $number, $arguments, $result);)* };
    ($name:ident, $number:literal, ($($argument:ident: $type:ty),*), $result:ty) => {
        const _: () = {
            #[unsafe(export_name = concat!("fast_", stringify!($name), "_", $number))]
            #[unsafe(link_section = "xdp.frags")]
            extern "C" fn program(context: *mut $crate::frame::Context, network: *mut u8, $($argument: $type),*) -> $result {
                let shape = const { sluice_abi::shape::Shape::numbered($number) };
                $name(context, $crate::headers::Headers { network, shape }, $($argument),*)
            }
        };
    };
}
use programs;

/// Defines the programs of a stage, whose function takes a [`Passage`] and the stage's own word.
macro_rules! stage {
    ($name:ident for $numbers:tt ($word:ty) = $function:path) => {
        #[inline(always)]
        fn $name(context: *mut Context, headers: Headers, packets: *mut u64, decision: Decision, word: $word) -> u32 {
            $function(Passage { context, headers, packets, decision }, word)
        }
        programs!($name for $numbers (packets: *mut u64, decision: Decision, word: $word));
    };
}

stage!(passed for [0 1 2 3 4 5 6 7 8 9 10 11 12 13] (Decision) = stages::passed);
stage!(armed for [0 1 2 3 7 8] (u64) = crate::standby::fast::apply);
stage!(reply for [0 1 7 8] (Decision) = crate::challenge::fast::reply);
stage!(balance for [0 7] (*const u8) = crate::balance::fast::balance);
stage!(drop for [0] (u64) = stages::drop);
stage!(resume for [0] (u64) = stages::resume);

/// A packet on its way through the stages. Nothing has counted it or its decision yet.
#[derive(Clone, Copy)]
pub struct Passage {
    pub context: *mut Context,
    pub headers: Headers,
    /// The CPU's count of packets.
    packets: *mut u64,
    pub decision: Decision,
}

impl Passage {
    /// Continues at a later stage. The caller must return the result.
    #[inline(always)]
    pub fn jump(self, stage: Stage, word: u64) -> u32 {
        type Target = extern "C" fn(*mut Context, *mut u8, *mut u64, Decision, u64) -> u32;
        // SAFETY: a call by number, as of any helper. The agent replaces it with a jump to code that takes these arguments.
        let target: Target = unsafe { core::mem::transmute(stage.jump(self.headers.shape) as usize) };
        target(self.context, self.headers.network, self.packets, self.decision, word)
    }

    #[inline(always)]
    pub fn decided(self, decision: Decision) -> Passage {
        Passage { decision, ..self }
    }

    /// Leaves the packet to the pipeline, which resumes at the deciding entry if earlier entries may have counted the packet.
    #[inline(always)]
    pub fn resume(self) -> u32 {
        defer(self.context, if enabled(Feature::Continuing) { self.decision.entry() } else { 0 })
    }

    /// Counts a packet of `length` bytes that the rules have passed, and returns the verdict.
    #[inline(always)]
    pub fn finish(self, length: u32, verdict: u32) -> u32 {
        self.count_packet();
        self.count_decision(length);
        verdict
    }

    #[inline(always)]
    pub fn count_decision(self, length: u32) {
        if self.decision != Decision::NONE {
            count_live(self.decision.slot(), Counted::Pass, length);
        }
    }

    #[inline(always)]
    fn count_packet(self) {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { *self.packets += 1 };
    }

    #[inline(always)]
    pub fn length(self) -> u32 {
        Frame::new(self.context).first_length()
    }
}

/// Leaves the packet to the pipeline with this `sluice_abi::handover`. The caller must return the result.
#[inline(always)]
fn defer(context: *mut Context, handover: u32) -> u32 {
    type Target = extern "C" fn(*mut Context, u32) -> u32;
    // SAFETY: as in `Passage::jump`.
    let target: Target =
        unsafe { core::mem::transmute(const { Stage::Pipeline.jump(Shape::numbered(0)) } as usize) };
    core::intrinsics::cold_path();
    target(context, handover)
}

/// A test run has no effects in the fast path.
#[inline(always)]
fn is_test_run(context: *mut Context) -> bool {
    core::intrinsics::unlikely(interface(context) == LOOPBACK)
}

/// Returns the address of the only element of a map. It takes one instruction, where a lookup takes eight.
/// It needs an `unsafe` block, in which `$type` must be the type of the element.
macro_rules! direct_value {
    ($map:path => $type:ty) => {{
        let value: *mut $type;
        core::arch::asm!(
            "{0} = {map} ll", "{0} ^= {marker}", out(reg) value, map = sym $map,
            marker = const sluice_abi::fast_path::DIRECT_VALUE, options(pure, nomem, nostack),
        );
        value
    }};
}
pub(crate) use direct_value;
