//! Builds and counts the rules of a traffic check. They are armed beside the standby defences, and need no new program.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;

use crate::armed::{KernelRule, halves, interface_bits, read_table, widened};
use crate::bpf;
use ipnet::IpNet;
use sluice_abi::armed_action::{CHECK_CHALLENGE, CHECK_DROP};
use sluice_abi::{ArmedRule, kind, packet_class, packet_signature};
use sluice_plan::protocol::{TCP, UDP};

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

impl CheckRules {
    /// Samples and captures attribute the drops to the counter slot `slot`.
    pub(super) fn kernel_rules(self, slot: u32, interfaces: &BTreeSet<u32>) -> [KernelRule; RULES] {
        let CheckRules { target, peer, admits } = self;
        let family = if target.is_ipv4() { kind::FAMILY_V4 } else { kind::FAMILY_V6 } as u8;
        let (address, _) = widened(target.ip().into());
        let rule = |class, protocol, action| KernelRule {
            rule: ArmedRule {
                destination: halves(address),
                destination_mask: [u64::MAX; 2],
                signature: packet_signature(family, class, protocol, 0, target.port()),
                signature_mask: packet_signature(u8::MAX, u8::MAX, u8::MAX, 0, u16::MAX),
                interfaces: interface_bits(interfaces),
                slot,
                action,
                ..ArmedRule::default()
            },
            exemptions: all_except(peer),
            ..KernelRule::default()
        };
        let syn_action = if admits { CHECK_CHALLENGE } else { CHECK_DROP };
        [rule(packet_class::OTHER, UDP, CHECK_DROP), rule(packet_class::SYN, TCP, syn_action)]
    }
}

/// Returns the drops of the check's rules, which count in their buckets, or `None` unless both are armed.
pub(super) fn count_drops(table: BorrowedFd, buckets: BorrowedFd) -> io::Result<Option<u64>> {
    let table = read_table(table)?;
    let mut drops = 0u64;
    let mut armed_rules = 0;
    for (number, rule) in (0u32..).zip(&table.rules) {
        let is_armed = table.armed >> number & 1 == 1;
        let is_of_check = rule.action >= CHECK_DROP;
        if is_armed && is_of_check {
            // Each rule has two buckets, and counts in the first.
            let bucket = 2 * number;
            let mut count = [0; 8];
            bpf::lookup(buckets, &bucket.to_ne_bytes(), &mut count)?;
            drops = drops.wrapping_add(u64::from_ne_bytes(count));
            armed_rules += 1;
        }
    }
    Ok(if armed_rules == RULES { Some(drops) } else { None })
}

/// Returns the prefixes that cover every other address of the family.
fn all_except(address: IpAddr) -> Vec<IpNet> {
    let mut others = Vec::new();
    let mut prefix = IpNet::from(address);
    while let Some(supernet) = prefix.supernet() {
        let halves = supernet.subnets(prefix.prefix_len()).into_iter().flatten();
        others.extend(halves.filter(|half| *half != prefix));
        prefix = supernet;
    }
    others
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
