//! Load balancer rings, which assign the connections of a VIP to backends.
//!
//! A ring has a power-of-two number of slots, and a connection's hash selects one. [`repair`] derives a ring
//! from the previous one and moves as few slots as possible. [`advance`] also records the earlier backends of
//! the slots that move, so that their connections survive too. The module is pure and deterministic, so that
//! every replica and every node agrees.

mod balancer;
mod drain_rules;
mod drains;
mod flow;
mod hash;
mod placement;
mod rebalance;
mod ring;
mod vip;
mod weights;

pub use balancer::{Rings, advance, advance_with, held_backends, repair_all, vips};
pub use drain_rules::follows_flows;
pub use drains::{
    Drain, Drains, LiveBackends, MAX_PREVIOUS, Previous, draining_backends, next_deadline, restart_drains,
};
pub use flow::Flow;
pub use placement::Placement;
pub use rebalance::{Weighted, repair};
pub use ring::Ring;
pub use vip::Vip;
