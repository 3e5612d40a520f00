//! Finds the rule that closes a VIP's port to all clients.

use std::net::IpAddr;

use sluice_policy::{Action, CLUSTER, Hook, Match, PortRange, VipPort};

use super::Machine;
use super::chain::{Chain, at_most};
use super::ports::{MAX_STEPS, new_connection};
use crate::direction::Direction;

/// The rules that run before a machine's load balancers.
pub struct VipRules<'a>(Vec<Chain<'a>>);

impl<'a> VipRules<'a> {
    pub fn of(machine: &Machine<'a>) -> VipRules<'a> {
        let chain = |interface| Chain::of(machine, interface, Direction::Incoming);
        VipRules(machine.interfaces.iter().map(chain).collect())
    }

    /// Names the rule that drops every new connection from outside the cluster. `None` if any may pass.
    pub fn closing(&self, interface: &str, vip: IpAddr, port: &VipPort) -> Option<String> {
        let chain = self.0.iter().find(|chain| chain.interface.name == interface)?;
        let destination_ports = vec![PortRange { first: port.port, last: *port.range().end() }];
        let probe = at_most(&Match { destination_ports, ..new_connection(port.protocol, &[vip]) });
        // The position of a filter that some of the packets may have left through a Next rule. Its Drop rules do not close
        // the port.
        let mut skipped_filter = None;
        for step in chain.steps.iter().take(MAX_STEPS) {
            if step.hook != Hook::Xdp || step.rule.name == CLUSTER || !step.at_most().meets(&probe) {
                continue;
            }
            match step.rule.action {
                Action::Pass => return None,
                Action::Next => skipped_filter = Some(step.position),
                Action::Drop | Action::Reject
                    if skipped_filter != Some(step.position) && step.at_least().covers(&probe) =>
                {
                    return Some(step.describe());
                }
                _ => {}
            }
        }
        None
    }
}
