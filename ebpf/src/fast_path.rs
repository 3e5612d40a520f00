//! The compiled parts of the fast path. `ebpf/abi/src/fast_path.rs` describes how the agent joins them with the generated rules.
//!
//! ```text
//! enter ─► rules ─► passed ─► armed ─► reply
//!            │        └─────────┴────► balance
//!            └───────────────────────► drop
//! ```
//!
//! A segment at an open failsafe port goes from `enter` to `armed`. Each stage may also leave the packet to the pipeline.

mod armed;
mod balance;
mod passage;
mod programs;
mod reply;
mod stages;
mod steps;

use sluice_abi::fast_path::Decision;

use crate::frame::Context;
use crate::headers::Headers;
use passage::Passage;
use programs::programs;

/// Defines the programs of a stage, one for each listed shape number. The stage's function takes a [`Passage`] and the stage's own word.
macro_rules! stage {
    ($name:ident for $numbers:tt ($word:ty) = $function:path) => {
        #[inline(always)]
        fn $name(context: *mut Context, headers: Headers, packets: *mut u64, decision: Decision, word: $word) -> u32 {
            $function(Passage { context, headers, packets, decision }, word)
        }
        programs!($name for $numbers (packets: *mut u64, decision: Decision, word: $word));
    };
}

// The numbers are those of `Shape::numbered`. In IPv4, 0 is UDP, 1 TCP, 2 a later fragment, 3 a first fragment of UDP, 4 and 5 ICMP,
// and 6 any other protocol. IPv6 adds 7.
stage!(passed for [0 1 2 3 4 5 6 7 8 9 10 11 12 13] (Decision) = stages::passed);
stage!(armed for [0 1 2 3 7 8] (u64) = armed::apply);
stage!(reply for [0 1 7 8] (Decision) = reply::reply);
stage!(balance for [0 7] (*const u8) = balance::balance);
stage!(drop for [0] (u64) = stages::drop);
stage!(resume for [0] (u64) = stages::resume);
