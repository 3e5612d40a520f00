//! Finds the rule that closes a VIP's port to all clients.

use std::net::IpAddr;

use sluice_policy::{Action, CLUSTER, Hook, Match, PortRange, VipPort};

use super::Machine;
use super::chain::{Chain, at_most};
use super::ports::{MAX_STEPS, new_connection};
use crate::direction::Direction;
use crate::match_space::{covers, meet};

/// The rules that run before a machine's load balancers.
pub struct VipRules<'a>(Vec<Chain<'a>>);

impl<'a> VipRules<'a> {
    pub fn of(machine: &Machine<'a>) -> VipRules<'a> {
        VipRules(
            machine
                .interfaces
                .iter()
                .map(|interface| Chain::of(machine, interface, Direction::Incoming))
                .collect(),
        )
    }

    /// Names the rule that drops every new connection from outside the cluster. `None` if any may pass.
    pub fn closing(&self, interface: &str, vip: IpAddr, port: &VipPort) -> Option<String> {
        let chain = self.0.iter().find(|chain| chain.interface.name == interface)?;
        let destination_ports = vec![PortRange { first: port.port, last: *port.range().end() }];
        let probe = at_most(&Match { destination_ports, ..new_connection(port.protocol, &[vip]) });
        let steps = chain
            .steps
            .iter()
            .take(MAX_STEPS)
            .filter(|step| step.hook == Hook::Xdp && step.rule.name != CLUSTER);
        let mut left_filter = None;
        for step in steps.filter(|step| meet(step.at_most(), &probe)) {
            match step.rule.action {
                Action::Pass => return None,
                Action::Next => left_filter = Some(step.position),
                Action::Drop if left_filter != Some(step.position) && covers(step.at_least(), &probe) => {
                    return Some(step.describe());
                }
                _ => {}
            }
        }
        None
    }
}
