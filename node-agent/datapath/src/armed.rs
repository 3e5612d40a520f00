//! Writes the armed rules and their exemptions to the kernel. `ebpf/abi/src/standby.rs` describes the maps.

mod allowances;
mod index;

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use ipnet::IpNet;
use sluice_abi::{ArmedRule, ArmedRules, Exemption, FullAt, MAX_ARMED, SharedMap, armed_action, armed_flags};

use crate::bpf;
use crate::exempt_networks::ExemptNetworks;
pub use allowances::ClientRate;

/// A rule in the program's terms, with the prefixes that it exempts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelRule {
    pub rule: ArmedRule,
    pub exemptions: Vec<IpNet>,
    /// See [`Exemption::listed`].
    pub listed: Vec<(IpNet, u16)>,
    /// The state in which the bucket of a new capacity starts.
    pub full_at: FullAt,
    pub client_rates: Vec<ClientRate>,
}

impl KernelRule {
    fn table_entry(&self) -> ArmedRule {
        let mut entry = self.rule;
        if !self.exemptions.is_empty() {
            entry.flags |= armed_flags::HAS_EXEMPTIONS;
        }
        entry
    }

    /// Yields the rule's keys in the map of exemptions, given its position in the table.
    fn exemption_keys(&self, position: u32) -> impl Iterator<Item = Exemption> {
        let exempt = self.exemptions.iter().map(move |prefix| exemption(position, *prefix));
        let listed = self
            .listed
            .iter()
            .map(move |&(prefix, port)| exemption(Exemption::listed(position, port), prefix));
        exempt.chain(listed)
    }
}

pub struct ArmedMaps {
    rules: OwnedFd,
    index: OwnedFd,
    exemptions: OwnedFd,
    tokens: OwnedFd,
    usage: OwnedFd,
    /// The secrets of the program's hashes.
    multipliers: [u64; 4],
}

impl ArmedMaps {
    pub fn open(map: impl Fn(SharedMap) -> Option<OwnedFd>, multipliers: [u64; 4]) -> Option<ArmedMaps> {
        Some(ArmedMaps {
            rules: map(SharedMap::Armed)?,
            index: map(SharedMap::ArmedIndex)?,
            exemptions: map(SharedMap::Exemptions)?,
            tokens: map(SharedMap::ArmedTokens)?,
            usage: map(SharedMap::Usage)?,
            multipliers,
        })
    }

    /// Replaces the rules. A rule that stays keeps its position, and applies without a gap. `sets` summarises their exempt sets, and `until` is a
    /// time of CLOCK_MONOTONIC.
    pub fn write<'a>(
        &self,
        rules: &[KernelRule],
        open_ports: &BTreeSet<u16>,
        sets: impl Iterator<Item = &'a ExemptNetworks>,
        until: Duration,
    ) -> io::Result<()> {
        // The kernel copies the value while packets read it, so no write changes both a rule and its bit. `bpf::update` orders the writes.
        // The program needs no barrier: it computes a rule's address from the bit, and arm64 keeps such dependent loads in order.
        let write = |table: &ArmedRules| {
            bpf::update(self.rules.as_fd(), &0u32.to_ne_bytes(), bytemuck::bytes_of(table))
        };
        let mut table = read_table(self.rules.as_fd())?;
        let rules = &rules[..rules.len().min(MAX_ARMED)];
        let Placement { positions, kept } = place(&table, rules);
        let ends_rules = table.armed != kept;
        let adds_rules = rules.len() != kept.count_ones() as usize;
        if ends_rules || adds_rules {
            // The index names rules by their positions, so it must not outlast a change of them.
            index::clear(self.index.as_fd())?;
        }
        table.armed = kept;
        table.until = u64::try_from(until.as_nanos()).unwrap_or(u64::MAX);
        if ends_rules {
            // A new rule may take the position of one that ends.
            write(&table)?;
        }
        table.open_ports = port_bits(open_ports);
        let had_capacities = std::mem::take(&mut table.capacities) != 0;
        let mut exemptions = BTreeSet::new();
        for (&position, kernel_rule) in positions.iter().zip(rules) {
            if kernel_rule.rule.action == armed_action::CAPACITY {
                table.capacities |= 1 << position;
                let is_new = kept >> position & 1 == 0;
                if is_new {
                    self.start_bucket(position, kernel_rule.full_at)?;
                }
            }
            table.rules[position] = kernel_rule.table_entry();
            exemptions.extend(kernel_rule.exemption_keys(position as u32));
        }
        write(&table)?;
        self.replace_exemptions(&exemptions)?;
        // An agent that restarts in an overload knows no clients, so it keeps its predecessor's allowances until the limits end.
        let has_clients = rules.iter().any(|rule| !rule.client_rates.is_empty());
        if has_clients || (had_capacities && table.capacities == 0) {
            allowances::write(self.usage.as_fd(), rules, self.multipliers)?;
        }

        table.armed = positions.iter().fold(0, |armed, position| armed | 1 << position);
        write(&table)?;

        let index = index::of(&table, &exempt_networks(rules, sets));
        index::write(self.index.as_fd(), index, table.until)
    }

    /// Sets the first state of the bucket of the capacity at this position.
    fn start_bucket(&self, position: usize, full_at: FullAt) -> io::Result<()> {
        // Each rule has two buckets, and the second is that of its limit.
        let bucket = 2 * position as u32 + 1;
        bpf::update(self.tokens.as_fd(), &bucket.to_ne_bytes(), &full_at.to_ne_bytes())
    }

    fn replace_exemptions(&self, wanted: &BTreeSet<Exemption>) -> io::Result<()> {
        let elements = bpf::read_all(self.exemptions.as_fd())?;
        let present: BTreeSet<Exemption> =
            elements.iter().map(|(key, _)| bytemuck::pod_read_unaligned(key)).collect();
        for key in wanted.difference(&present) {
            bpf::update(self.exemptions.as_fd(), bytemuck::bytes_of(key), &[1])?;
        }
        for key in present.difference(wanted) {
            bpf::delete(self.exemptions.as_fd(), bytemuck::bytes_of(key))?;
        }
        Ok(())
    }
}

pub fn read_table(map: BorrowedFd) -> io::Result<Box<ArmedRules>> {
    let mut table: Box<ArmedRules> = Box::new(bytemuck::Zeroable::zeroed());
    bpf::lookup(map, &0u32.to_ne_bytes(), bytemuck::bytes_of_mut(&mut *table))?;
    Ok(table)
}

/// The positions of the wanted rules in the table.
struct Placement {
    /// In the order of the rules.
    positions: Vec<usize>,
    /// A bit for each position whose rule is already armed.
    kept: u64,
}

/// Keeps each rule that is already armed at its position, and gives the others the lowest free positions.
fn place(table: &ArmedRules, rules: &[KernelRule]) -> Placement {
    let mut kept = 0u64;
    let mut armed_positions = Vec::with_capacity(rules.len());
    for wanted in rules {
        let unclaimed = table.armed & !kept;
        let position = (0..MAX_ARMED).find(|&position| {
            unclaimed >> position & 1 == 1 && is_same_rule(&table.rules[position], &wanted.rule)
        });
        if let Some(position) = position {
            kept |= 1 << position;
        }
        armed_positions.push(position);
    }

    let mut free = (0..MAX_ARMED).filter(|position| kept >> position & 1 == 0);
    let positions =
        armed_positions.into_iter().filter_map(|position| position.or_else(|| free.next())).collect();
    Placement { positions, kept }
}

/// Whether both rules apply the same action to the same traffic. Their rates and exemptions may differ.
fn is_same_rule(armed: &ArmedRule, wanted: &ArmedRule) -> bool {
    armed.destination == wanted.destination
        && armed.destination_mask == wanted.destination_mask
        && armed.signature == wanted.signature
        && armed.signature_mask == wanted.signature_mask
        && armed.action == wanted.action
        && armed.flags & armed_flags::LISTED_SOURCES == wanted.flags & armed_flags::LISTED_SOURCES
}

/// Returns the value of [`ArmedRules::open_ports`].
fn port_bits(ports: &BTreeSet<u16>) -> [u64; 1024] {
    let mut bits = [0; 1024];
    for port in ports {
        bits[usize::from(port / 64)] |= 1 << (port % 64);
    }
    bits
}

/// Summarises the sources that the rules or their sets exempt.
fn exempt_networks<'a>(
    rules: &[KernelRule],
    sets: impl Iterator<Item = &'a ExemptNetworks>,
) -> ExemptNetworks {
    // A traffic check exempts nearly every source, and the fast path does not apply its rules.
    let is_check = |rule: &ArmedRule| rule.action >= armed_action::CHECK_DROP;
    let defences = rules.iter().filter(|kernel_rule| !is_check(&kernel_rule.rule));
    let prefixes = defences.flat_map(|defence| defence.exemptions.iter().copied());
    sets.fold(ExemptNetworks::of(prefixes), ExemptNetworks::with)
}

/// Returns a prefix in the form of the program's addresses: its first address and its length among 128 bits.
pub fn widened(prefix: IpNet) -> (u128, u32) {
    match prefix {
        IpNet::V4(net) => (net.network().to_ipv6_mapped().into(), 96 + u32::from(net.prefix_len())),
        IpNet::V6(net) => (net.network().into(), net.prefix_len().into()),
    }
}

pub fn halves(address: u128) -> [u64; 2] {
    [(address >> 64) as u64, address as u64]
}

/// Returns the value of [`ArmedRule::interfaces`].
pub fn interface_bits(indexes: &BTreeSet<u32>) -> u64 {
    indexes.iter().fold(0, |bits, index| bits | 1 << (index % 64))
}

fn exemption(rule: u32, prefix: IpNet) -> Exemption {
    let (address, length) = widened(prefix);
    Exemption { prefix_length: u32::BITS + length, rule, source: address.to_be_bytes() }
}
