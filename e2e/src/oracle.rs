//! Differential test oracle that runs the same packets through the kernel program and the interpreter and compares the results.
//!
//! The kernel side compiles and loads the policies. The interpreter evaluates them rule by rule.

mod applied;
pub mod build;
mod compare;
mod count;
mod generate;
mod kernel;
mod mismatch;
mod node;
mod observed;
mod policies;
mod round;
mod shrink;

pub use applied::AppliedPlans;
pub use compare::{Tally, compare, compare_patched, compare_split};
pub use generate::{as_mitigation, random_node, random_small_node};
pub use kernel::{Kernel, interface as live_interface};
pub use mismatch::Mismatch;
pub use node::Node;
pub use observed::Observed;
pub use policies::{
    balancer_alone, hand_made, hand_made_among_many, one_of_each, one_of_each_among_many, one_of_each_set,
    ports_alone,
};
pub use round::{Round, fuzz};
