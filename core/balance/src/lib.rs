//! The decisions of the load balancer, without I/O or clocks. The operator, the agent and the simulation all run this code.
//!
//! | question | on the leader | on a node |
//! |---|---|---|
//! | Who gets new flows? | [`leader`] | [`assessment`], from the results of [`checks`] |
//! | Who may hold an old one? | [`rings`] | [`forwarding`], from its detours and the [`strays`] in the pongs |
//! | May this node attract traffic? | | [`attraction`] |
//!
//! [`Node`] joins the parts of a node into one state machine.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test needs one instant to start from"))]

pub mod assessment;
pub mod attraction;
pub mod checks;
#[cfg(test)]
mod fixtures;
pub mod forwarding;
pub mod leader;
mod node;
mod report;
pub mod rings;
pub mod strays;
mod view;

pub use node::{Input, Node, Output, Programs};
pub use report::{BalancerReport, Report};
pub use view::View;
