//! Tests the action Reject: its frames and budgets with test runs at XDP, and its effect on real sockets at every hook.

mod budget;
mod frames;
pub mod sockets;

use sluice_policy::{Action, Match, PortRange, Rule};

use crate::plans::rule;

pub const CLOSED_PORT: u16 = 7;

pub fn reject_port() -> Rule {
    let destination_ports = vec![PortRange { first: CLOSED_PORT, last: CLOSED_PORT }];
    rule("closed", Action::Reject, Match { destination_ports, ..Match::default() })
}
