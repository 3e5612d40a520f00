//! Decides which rules apply at the failsafe's ports.
//!
//! The failsafe guards against accidents. It yields to a rule whose author has evidently meant that traffic.

use std::collections::BTreeSet;

use sluice_plan::protocol::TCP;
use sluice_plan::{Failsafe, FailsafeEntry, MITIGATION_KIND};

use crate::address_set::BLOCK_LIST;
use crate::cluster::CLUSTER;
use crate::filter::{Action, Filter, Mode, PortRange, Rule};
use crate::selection::{AttachMode, Hook};

impl Filter {
    /// Whether one of the filter's rules applies at this failsafe port: it names the peer, or lists the port by itself.
    ///
    /// No user has written a mitigation, and the NIC runs an offloaded filter after its own copy of the failsafe.
    pub fn applies_at_failsafe(&self, rule: &Rule, port: u16) -> bool {
        let is_eligible =
            self.object.kind != MITIGATION_KIND && self.attach != AttachMode::Offload && rule.name != CLUSTER;
        is_eligible && (rule.names_peers(self.hook) || rule.lists_port(self.hook, port))
    }

    /// Whether this is the filter of `kubectl sluice block`.
    pub fn is_block_list(&self) -> bool {
        self.object.name == BLOCK_LIST
    }
}

impl Rule {
    /// Whether the rule applies only to listed machines: sources, or at egress destinations.
    pub fn names_peers(&self, hook: Hook) -> bool {
        let (addresses, macs) = match hook {
            Hook::Xdp | Hook::TcIngress => (&self.matches.sources, &self.matches.source_macs),
            Hook::TcEgress => (&self.matches.destinations, &self.matches.destination_macs),
        };
        let by_address = addresses.as_ref().is_some_and(|peers| {
            let has_all_v4 = peers.v4.iter().any(|prefix| prefix.prefix_len() == 0);
            let has_all_v6 = peers.v6.iter().any(|prefix| prefix.prefix_len() == 0);
            !peers.is_open() && !has_all_v4 && !has_all_v6
        });
        by_address || !macs.is_empty()
    }

    /// Returns the rule's ports at this node's end.
    pub fn local_ports(&self, hook: Hook) -> &[PortRange] {
        match hook {
            Hook::Xdp | Hook::TcIngress => &self.matches.destination_ports,
            Hook::TcEgress => &self.matches.source_ports,
        }
    }

    /// Whether the rule lists this port of the node by itself. A range does not count.
    pub fn lists_port(&self, hook: Hook, port: u16) -> bool {
        self.local_ports(hook).contains(&PortRange { first: port, last: port })
    }

    /// Whether this is an enforced Pass rule of an incoming filter that lists the port by itself.
    pub fn opens(&self, protocol: u8, port: u16) -> bool {
        self.action == Action::Pass && self.enforces_at(protocol, port)
    }

    /// Like [`Rule::opens`], for a Drop or Reject rule.
    pub fn closes(&self, protocol: u8, port: u16) -> bool {
        self.action.drops() && self.enforces_at(protocol, port)
    }

    fn enforces_at(&self, protocol: u8, port: u16) -> bool {
        let protocols = &self.matches.protocols;
        self.mode == Mode::Enforce
            && (protocols.is_empty() || protocols.contains(&protocol))
            && self.lists_port(Hook::Xdp, port)
    }
}

/// Returns the failsafe of a node whose SSH server has these ports. They are open to the same sources as port 22.
///
/// The failsafe opens no port to everybody that the filters open only to some sources or on some interfaces.
pub fn with_ssh_ports(mut failsafe: Failsafe, ports: &BTreeSet<u16>, filters: &[&Filter]) -> Failsafe {
    let Some(ssh) = failsafe.port(FailsafeEntry::SSH_PORT, TCP).cloned() else { return failsafe };
    for &port in ports {
        if !ssh.is_open_to_everybody() || !is_passed_only_for_some(port, filters) {
            failsafe.add_port(FailsafeEntry { port, ..ssh.clone() });
        }
    }
    failsafe
}

fn is_passed_only_for_some(port: u16, filters: &[&Filter]) -> bool {
    let incoming =
        || filters.iter().filter(|filter| filter.hook != Hook::TcEgress && filter.mode == Mode::Enforce);
    let covers_every_allow_list = |filter: &Filter| {
        let mut allow_lists = incoming().filter(|other| other.default_action.drops());
        filter.interfaces.outward || allow_lists.all(|other| other.interfaces == filter.interfaces)
    };

    let mut is_passed = false;
    for filter in incoming() {
        for rule in filter.rules.iter().filter(|rule| rule.opens(TCP, port)) {
            if !rule.names_peers(filter.hook) && covers_every_allow_list(filter) {
                return false;
            }
            is_passed = true;
        }
    }
    is_passed
}
