//! Sums dropped packets up by rule, port and remote network, which shows what an allow-list lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::json;
use sluice_crds::printable;
use sluice_plan::protocol::{TCP, UDP};
use sluice_proto::v1::{Drop, DropSample};

use super::flow::Flow;
use super::line;
use crate::args::DropsOutput;
use crate::output::{Head, print_json_line, print_table, wide_table};

/// Bounds the memory during a flood from forged sources.
const MAX_GROUPS: usize = 100_000;
/// The table shows the largest groups. JSON has them all.
const MAX_ROWS: usize = 50;
/// A group remembers this many of its addresses.
const MAX_ADDRESSES: usize = 256;
const ICMP: u8 = 1;
const ICMPV6: u8 = 58;

#[derive(Default)]
pub struct Summary {
    groups: BTreeMap<Key, Totals>,
    /// The packets without IP, and those that found no room for their group.
    other_packets: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    direction: &'static str,
    protocol: u8,
    /// The destination port.
    port: Option<u16>,
    /// The sender's /24 or /48, or for an outgoing packet the receiver's.
    network: IpNet,
    mode: &'static str,
    policy: String,
    rule: String,
}

#[derive(Default)]
struct Totals {
    /// An estimate, because each sample stands for its weight.
    packets: u64,
    addresses: BTreeSet<IpAddr>,
}

impl Summary {
    pub fn add(&mut self, drop: &Drop, sample: &DropSample) {
        let packets = u64::from(sample.weight);
        let Some(flow) = Flow::of(&sample.packet) else {
            self.other_packets += packets;
            return;
        };

        let remote = if sample.outgoing { flow.destination } else { flow.source };
        let key = Key {
            direction: line::direction(sample),
            protocol: flow.protocol,
            port: flow.ports.map(|ports| ports.destination),
            network: network_of(remote),
            mode: line::mode(sample),
            policy: line::policy(drop),
            rule: sample.name.clone(),
        };

        if self.groups.len() >= MAX_GROUPS && !self.groups.contains_key(&key) {
            self.other_packets += packets;
            return;
        }
        let totals = self.groups.entry(key).or_default();
        totals.packets += packets;
        if totals.addresses.len() < MAX_ADDRESSES {
            totals.addresses.insert(remote);
        }
    }

    pub fn print(&self, output: DropsOutput) -> anyhow::Result<()> {
        let mut groups: Vec<_> = self.groups.iter().collect();
        groups.sort_by_key(|(_, totals)| std::cmp::Reverse(totals.packets));
        match output {
            DropsOutput::Json => {
                for (key, totals) in groups {
                    print_json_line(&structured(key, totals))?;
                }
            }
            DropsOutput::Text if groups.is_empty() => {}
            DropsOutput::Text => print_rows(&groups)?,
        }
        if self.other_packets > 0 {
            eprintln!(
                "{} more packets have no IP header, or exceed the limit of {MAX_GROUPS} rows",
                self.other_packets
            );
        }
        Ok(())
    }
}

fn print_rows(groups: &[(&Key, &Totals)]) -> std::io::Result<()> {
    let mut heads = Vec::from(["DIRECTION", "PROTOCOL", "PORT", "REMOTE"].map(Head::Text));
    heads.push(Head::Number("PACKETS"));
    heads.extend(["MODE", "POLICY", "RULE"].map(Head::Text));
    let mut table = wide_table(&heads);
    for (key, totals) in groups.iter().take(MAX_ROWS) {
        table.add_row([
            key.direction.to_owned(),
            protocol_name(key.protocol),
            key.port.map_or_else(|| "-".to_owned(), |port| port.to_string()),
            describe_remote(key, totals),
            totals.packets.to_string(),
            key.mode.to_owned(),
            printable(&key.policy).into_owned(),
            printable(&key.rule).into_owned(),
        ]);
    }
    print_table(&table)?;
    if groups.len() > MAX_ROWS {
        eprintln!("{} smaller rows are left out: add -o json for all", groups.len() - MAX_ROWS);
    }
    Ok(())
}

/// Names a single address instead of its network.
fn describe_remote(key: &Key, totals: &Totals) -> String {
    match (totals.addresses.first(), totals.addresses.len()) {
        (Some(only), 1) => only.to_string(),
        (_, MAX_ADDRESSES) => format!("{} (at least {MAX_ADDRESSES} addresses)", key.network),
        (_, count) => format!("{} ({count} addresses)", key.network),
    }
}

fn structured(key: &Key, totals: &Totals) -> serde_json::Value {
    json!({
        "direction": key.direction, "protocol": key.protocol, "port": key.port, "network": key.network.to_string(),
        "addresses": totals.addresses, "packets": totals.packets, "mode": key.mode, "policy": key.policy, "rule": key.rule,
    })
}

fn protocol_name(number: u8) -> String {
    match number {
        TCP => "TCP".to_owned(),
        UDP => "UDP".to_owned(),
        ICMP => "ICMP".to_owned(),
        ICMPV6 => "ICMPv6".to_owned(),
        other => other.to_string(),
    }
}

/// Returns the address's /24 or /48, which is the smallest network that providers route.
pub fn network_of(address: IpAddr) -> IpNet {
    let length = if address.is_ipv4() { 24 } else { 48 };
    IpNet::new(address, length).map_or(address.into(), |network| network.trunc())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::frame;

    #[test]
    fn packets_are_grouped_by_port_and_remote_network() {
        let mut summary = Summary::default();
        for (description, outgoing, weight) in [
            ("ip src=192.0.2.7 / tcp sport=40000 dport=5432", false, 1),
            ("ip src=192.0.2.8 / tcp sport=40001 dport=5432", false, 4),
            ("ip src=192.0.2.7 dst=198.51.100.9 / udp dport=123", true, 1),
            ("arp", false, 2),
        ] {
            let packet = frame(description).unwrap();
            summary.add(&Drop::default(), &DropSample { packet, outgoing, weight, ..DropSample::default() });
        }
        let rows = summary
            .groups
            .iter()
            .map(|(key, totals)| (key.direction, key.port, describe_remote(key, totals), totals.packets));
        let expected = [
            ("In", Some(5432), "192.0.2.0/24 (2 addresses)".to_owned(), 5),
            ("Out", Some(123), "198.51.100.9".to_owned(), 1),
        ];
        assert_eq!(Vec::from_iter(rows), expected);
        assert_eq!(summary.other_packets, 2);
    }
}
