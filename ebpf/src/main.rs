//! The kernel side of Sluice: one XDP program per interface.
//!
//! ```text
//! parse -> open the tunnel, if this node is a backend -> failsafe -> filters -> balancer -> verdict
//! ```
//!
//! The feature `tc` builds the same pipeline for the tcx hooks, without tunnels and the balancer.
//!
//! Each stage is a global function that takes the parsed packet, so the verifier checks it only once. An
//! inlined stage would be checked once per path through the earlier stages. The constants in `CONFIG` remove
//! the code that a plan does not use. The program needs Linux 6.1.
//!
//! For the host this is an empty program, so that `cargo build --workspace` needs no special case.
#![allow(unsafe_code, reason = "the program reads packets and maps through pointers")]
#![cfg_attr(target_arch = "bpf", no_std, no_main, feature(asm_experimental_arch, core_intrinsics))]
#![cfg_attr(
    target_arch = "bpf",
    allow(internal_features, reason = "the target's atomic types do not expose compare-and-swap")
)]
#![cfg_attr(feature = "tc", allow(dead_code, reason = "some code serves only tunnels and the balancer"))]

#[cfg(target_arch = "bpf")]
mod atomic;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod balance;
#[cfg(target_arch = "bpf")]
mod balancer_scratch;
#[cfg(target_arch = "bpf")]
mod barrier;
#[cfg(target_arch = "bpf")]
mod branchless;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod challenge;
#[cfg(target_arch = "bpf")]
mod classify;
#[cfg(target_arch = "bpf")]
mod clock;
#[cfg(target_arch = "bpf")]
mod constants;
#[cfg(target_arch = "bpf")]
mod count;
#[cfg(target_arch = "bpf")]
mod direct_value;
#[cfg(target_arch = "bpf")]
mod established;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod exception;
#[cfg(target_arch = "bpf")]
mod extended;
#[cfg(target_arch = "bpf")]
mod failsafe;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod fast_path;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod fields;
#[cfg(target_arch = "bpf")]
mod flow_table;
#[cfg(target_arch = "bpf")]
mod frame;
#[cfg(target_arch = "bpf")]
mod hash;
#[cfg(target_arch = "bpf")]
mod headers;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod image;
#[cfg(target_arch = "bpf")]
mod ip_header;
#[cfg(target_arch = "bpf")]
mod link_header;
#[cfg(target_arch = "bpf")]
mod maps;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod mark;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod mss_clamp;
#[cfg(all(target_arch = "bpf", feature = "tc"))]
mod outer_headers;
#[cfg(target_arch = "bpf")]
mod packet;
#[cfg(target_arch = "bpf")]
mod parse;
#[cfg(target_arch = "bpf")]
mod program;
#[cfg(target_arch = "bpf")]
mod proofs;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod redirect;
#[cfg(target_arch = "bpf")]
mod reject;
#[cfg(target_arch = "bpf")]
mod reply;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod retry;
#[cfg(target_arch = "bpf")]
mod scratch;
#[cfg(target_arch = "bpf")]
mod sets;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod source_bucket;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod standby;
#[cfg(target_arch = "bpf")]
mod table;
#[cfg(target_arch = "bpf")]
mod tap;
#[cfg(all(target_arch = "bpf", feature = "tc"))]
mod tc;
#[cfg(target_arch = "bpf")]
mod token_bucket;
#[cfg(target_arch = "bpf")]
mod trace;
#[cfg(target_arch = "bpf")]
mod tree_scratch;
#[cfg(all(target_arch = "bpf", not(feature = "tc")))]
mod tunnel;

#[cfg(not(target_arch = "bpf"))]
fn main() {}
