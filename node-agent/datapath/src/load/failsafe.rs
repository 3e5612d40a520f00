//! Encodes failsafe ports and their allowed sources as program constants, and decodes them again.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use sluice_abi::{
    Config, FailsafePort, FailsafeSource, MAX_FAILSAFE_PORTS, MAX_FAILSAFE_SOURCES, PROTOCOL_PORTS,
    failsafe_bit, kind,
};
use sluice_plan::{
    Exception, Failsafe, FailsafeEntry, FailsafeRules, NEVER_BANNED, NODE_SUBNETS, NodePlan, PortScope,
};

use crate::error::LoadError;

/// The bits in front of an IPv4 address that is mapped to IPv6.
const MAPPED_PREFIX_BITS: u8 = 96;

pub fn put(failsafe: &Failsafe, config: &mut Config) -> Result<(), LoadError> {
    let ports = &failsafe.ports;
    let sources: usize = ports.iter().map(|port| port.sources.len()).sum();
    check_count("failsafe.ports", ports.len(), MAX_FAILSAFE_PORTS)?;
    check_count("failsafe.ports.sources", sources, MAX_FAILSAFE_SOURCES)?;

    let mut next_source = 0;
    config.failsafe_filter =
        PROTOCOL_PORTS.into_iter().fold(0, |bits, port| bits | failsafe_bit(port.into()));
    for (index, entry) in ports.iter().enumerate() {
        config.failsafe_ports[index] =
            FailsafePort { port: entry.port, protocol: entry.protocol, reserved: 0 };
        config.failsafe_filter |= failsafe_bit(entry.port.into());
        if entry.is_open_to_everybody() {
            config.failsafe_open |= 1 << index;
        }
        if entry.scope != PortScope::Sources {
            config.failsafe_restricted |= 1 << index;
        }
        if entry.scope == PortScope::Subnets {
            config.failsafe_subnet_ports |= 1 << index;
        }
        for net in &entry.sources {
            config.failsafe_sources[next_source] = source(*net, index);
            next_source += 1;
        }
    }
    config.failsafe_disabled = Exception::to_bits(&failsafe.disabled);
    config.failsafe_rate = failsafe.packets_per_second;
    config.failsafe_burst = failsafe.burst;
    if let Some(FailsafeRules { blocks }) = &failsafe.rules {
        config.block_entries = [blocks.start, blocks.end];
    }
    Ok(())
}

/// Whether the failsafe looks peers up in the plan's built-in address sets.
pub fn uses_sets(plan: &NodePlan) -> bool {
    let has_scope = plan.failsafe.ports.iter().any(|entry| entry.scope != PortScope::Sources);
    (has_scope || plan.failsafe.rules.is_some()) && plan.sets.iter().any(|name| name == NEVER_BANNED)
}

/// Writes the map slots of those sets. `config` must already have the ports, and the places of all sets.
pub fn put_sets(plan: &NodePlan, config: &mut Config) -> Result<(), LoadError> {
    if !uses_sets(plan) {
        return Ok(());
    }
    let places = config.set_places;
    let place = |set: &str| {
        let listed = plan.sets.iter().zip(places).find(|(name, _)| *name == set);
        let missing = || LoadError::Plan { table: "failsafe", problem: format!("the set {set} is missing") };
        listed.map(|(_, place)| place).ok_or_else(missing)
    };
    config.never_banned = place(NEVER_BANNED)?.into();
    if config.failsafe_subnet_ports != 0 {
        config.node_subnets = place(NODE_SUBNETS)?;
    }
    Ok(())
}

fn check_count(table: &'static str, count: usize, limit: usize) -> Result<(), LoadError> {
    if count > limit {
        return Err(LoadError::Plan { table, problem: format!("{count} elements, at most {limit}") });
    }
    Ok(())
}

/// Decodes the failsafe ports from the constants.
pub fn ports(config: &Config) -> Vec<FailsafeEntry> {
    let ports = config.failsafe_ports.iter().enumerate();
    let used = ports.filter(|(_, port)| port.port != 0 || port.protocol != 0);
    used.map(|(index, port)| {
        let sources = config.failsafe_sources.iter().filter(|source| source.ports >> index & 1 == 1);
        let scope = if config.failsafe_subnet_ports >> index & 1 == 1 {
            PortScope::Subnets
        } else if config.failsafe_restricted >> index & 1 == 1 {
            PortScope::Trusted
        } else {
            PortScope::Sources
        };
        FailsafeEntry {
            port: port.port,
            protocol: port.protocol,
            sources: sources.map(prefix).collect(),
            scope,
        }
    })
    .collect()
}

fn source(net: IpNet, port_index: usize) -> FailsafeSource {
    let (family, address, length) = match net {
        IpNet::V4(net) => {
            (kind::FAMILY_V4, net.network().to_ipv6_mapped(), net.prefix_len() + MAPPED_PREFIX_BITS)
        }
        IpNet::V6(net) => (kind::FAMILY_V6, net.network(), net.prefix_len()),
    };
    let mask = u128::MAX.checked_shl(128 - u32::from(length)).unwrap_or_default();
    FailsafeSource { address: halves(address.into()), mask: halves(mask), family, ports: 1 << port_index }
}

fn halves(number: u128) -> [u64; 2] {
    [(number >> 64) as u64, number as u64]
}

fn prefix(source: &FailsafeSource) -> IpNet {
    let joined = |[high, low]: [u64; 2]| u128::from(high) << 64 | u128::from(low);
    let length = joined(source.mask).leading_ones() as u8;
    if source.family == kind::FAMILY_V4 {
        let address = Ipv4Addr::from(source.address[1] as u32);
        IpNet::new_assert(IpAddr::V4(address), length.saturating_sub(MAPPED_PREFIX_BITS))
    } else {
        IpNet::new_assert(IpAddr::V6(Ipv6Addr::from(joined(source.address))), length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failsafe_ports_round_trip() {
        let nets = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("a prefix")).collect();
        let entry =
            |port, sources: &[&str]| FailsafeEntry { sources: nets(sources), ..FailsafeEntry::open(port, 6) };
        let failsafe = Failsafe {
            ports: vec![
                entry(22, &["0.0.0.0/0", "10.0.0.0/8", "192.0.2.7/32", "::/0", "2001:db8::/33", "::1/128"]),
                entry(10250, &[]),
                entry(9443, &["10.0.0.0/8"]),
                FailsafeEntry { scope: PortScope::Subnets, ..entry(2379, &[]) },
                FailsafeEntry { scope: PortScope::Trusted, ..entry(6443, &[]) },
            ],
            ..Failsafe::default()
        };
        let mut config = Config::EMPTY;
        put(&failsafe, &mut config).expect("within the bounds");
        assert_eq!(ports(&config), failsafe.ports);
        assert_eq!(config.failsafe_open, 0b010);
    }
}
