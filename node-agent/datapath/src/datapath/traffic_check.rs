//! Arms the rules of a traffic check beside the standby defences. They need no new program.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};

use ipnet::IpNet;
use sluice_abi::armed_action::{CHECK_CHALLENGE, CHECK_DROP};
use sluice_abi::{ArmedRule, SharedMap, kind, packet_class, packet_signature};
use sluice_plan::Hook;
use sluice_plan::protocol::{TCP, UDP};

use super::Datapath;
use crate::armed::{KernelRule, halves, interface_bits, read_table, widened};
use crate::bpf;
use crate::error::{Context, Result};
use crate::slots::SlotKey;

/// One rule for datagrams, and one for SYNs.
const RULES: usize = 2;

/// Drops the datagrams and challenges the SYNs of one peer to one port.
#[derive(Clone, Copy, Debug)]
pub struct CheckRules {
    pub target: SocketAddr,
    pub peer: IpAddr,
    /// The peer gets in once it has answered a challenge.
    pub admits: bool,
}

impl Datapath {
    /// Returns the interfaces on which armed rules apply.
    pub fn defended_interfaces(&self) -> BTreeSet<u32> {
        let protections = self.current.iter().flat_map(|current| &current.plan.standby);
        let active = protections.filter(|standby| !standby.defences.is_empty());
        let selected =
            BTreeSet::from_iter(active.flat_map(|standby| self.interfaces_of(&standby.protection)));
        let is_defended =
            |index: u32| selected.contains(&index) && self.links.contains_key(&(index, Hook::Xdp));
        self.interfaces
            .iter()
            .filter(|one| is_defended(one.ifindex))
            .flat_map(|one| one.ingress_indexes())
            .collect()
    }

    pub fn set_check_rules(&self, check: Option<CheckRules>) -> Result<()> {
        let rules = check.and_then(|check| self.check_rules(check));
        self.defences.change_armed(|wanted| wanted.check = rules.into_iter().flatten().collect())
    }

    /// Returns a number that grows by one with each drop of the check's rules, or `None` unless they are armed.
    pub fn check_drops(&self) -> Result<Option<u64>> {
        let maps = [SharedMap::Armed, SharedMap::ArmedTokens].map(|map| self.pinned.on_demand(map));
        let [Some(table), Some(buckets)] = maps else { return Ok(None) };
        sum_of_buckets(table.as_fd(), buckets.as_fd())
            .context(|| "reading the counters of the traffic check".into())
    }

    fn check_rules(&self, CheckRules { target, peer, admits }: CheckRules) -> Option<[KernelRule; RULES]> {
        // Samples and captures attribute the drops to this slot.
        let slot = self.current.as_ref()?.plan.standby.iter().find_map(|standby| {
            let name = standby.defences.first()?.counter().to_owned();
            self.state.slots.get(&SlotKey { policy: standby.protection.clone(), name })
        })?;
        let family = if target.is_ipv4() { kind::FAMILY_V4 } else { kind::FAMILY_V6 } as u8;
        let rule = |class, protocol, action| KernelRule {
            rule: ArmedRule {
                destination: halves(widened(target.ip().into()).0),
                destination_mask: [u64::MAX; 2],
                signature: packet_signature(family, class, protocol, 0, target.port()),
                signature_mask: packet_signature(u8::MAX, u8::MAX, u8::MAX, 0, u16::MAX),
                interfaces: interface_bits(&self.defended_interfaces()),
                slot,
                action,
                ..ArmedRule::default()
            },
            exemptions: all_except(peer),
            ..KernelRule::default()
        };
        let for_syns = if admits { CHECK_CHALLENGE } else { CHECK_DROP };
        Some([rule(packet_class::OTHER, UDP, CHECK_DROP), rule(packet_class::SYN, TCP, for_syns)])
    }
}

fn sum_of_buckets(table: BorrowedFd, buckets: BorrowedFd) -> io::Result<Option<u64>> {
    let table = read_table(table)?;
    let (mut sum, mut rules) = (0u64, 0);
    for (number, rule) in (0u32..).zip(&table.rules) {
        if table.armed >> number & 1 == 1 && rule.action >= CHECK_DROP {
            let mut count = [0; 8];
            bpf::lookup(buckets, &(2 * number).to_ne_bytes(), &mut count)?;
            (sum, rules) = (sum.wrapping_add(u64::from_ne_bytes(count)), rules + 1);
        }
    }
    Ok((rules == RULES).then_some(sum))
}

/// Returns the prefixes that cover every other address of the family.
fn all_except(address: IpAddr) -> Vec<IpNet> {
    std::iter::successors(IpNet::from(address).supernet(), IpNet::supernet)
        .filter_map(|around| {
            around.subnets(around.prefix_len() + 1).ok()?.find(|half| !half.contains(&address))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_source_but_the_peer_is_exempt() {
        for (peer, everything) in [("192.0.2.7", "0.0.0.0/0"), ("2001:db8::7", "::/0")] {
            let peer: IpAddr = peer.parse().unwrap();
            let mut prefixes = all_except(peer);
            assert!(!prefixes.iter().any(|prefix| prefix.contains(&peer)));
            prefixes.push(peer.into());
            assert_eq!(IpNet::aggregate(&prefixes), [everything.parse::<IpNet>().unwrap()]);
        }
    }
}
