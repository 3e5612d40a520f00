//! Writes the armed rules and their exemptions to the kernel. `ebpf/abi/src/standby.rs` describes the maps.

mod index;

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use ipnet::IpNet;
use sluice_abi::{ArmedRule, ArmedRules, Exemption, FullAt, MAX_ARMED, SharedMap, armed_action, armed_flags};

use crate::bpf;
use crate::exempt_networks::ExemptNetworks;

/// A rule in the program's terms, with the prefixes that it exempts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelRule {
    pub rule: ArmedRule,
    pub exemptions: Vec<IpNet>,
    /// See [`Exemption::listed`].
    pub listed: Vec<(IpNet, u16)>,
    /// The state in which the bucket of a new capacity starts.
    pub full_at: FullAt,
}

pub struct ArmedMaps {
    rules: OwnedFd,
    index: OwnedFd,
    exemptions: OwnedFd,
    tokens: OwnedFd,
}

impl ArmedMaps {
    pub fn open(map: impl Fn(SharedMap) -> Option<OwnedFd>) -> Option<ArmedMaps> {
        Some(ArmedMaps {
            rules: map(SharedMap::Armed)?,
            index: map(SharedMap::ArmedIndex)?,
            exemptions: map(SharedMap::Exemptions)?,
            tokens: map(SharedMap::ArmedTokens)?,
        })
    }

    /// Replaces the rules. One that stays keeps its position, and has no gap. `sets` summarises their exempt sets, and `until` is a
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
        let (positions, kept) = positions(&table, rules);
        let ends_rules = table.armed != kept;
        if ends_rules || rules.len() != kept.count_ones() as usize {
            // The index names rules by their positions.
            index::clear(self.index.as_fd())?;
        }
        table.armed = kept;
        table.until = u64::try_from(until.as_nanos()).unwrap_or(u64::MAX);
        if ends_rules {
            // A new rule may take the position of one that ends.
            write(&table)?;
        }
        (table.capacities, table.open_ports) = (0, [0; 1024]);
        open_ports.iter().for_each(|port| table.open_ports[usize::from(port / 64)] |= 1 << (port % 64));
        let mut exemptions = BTreeSet::new();
        for (&position, KernelRule { rule, exemptions: prefixes, listed, full_at }) in
            positions.iter().zip(rules)
        {
            let is_new = kept >> position & 1 == 0;
            if is_new && rule.action == armed_action::CAPACITY {
                let bucket = 2 * position as u32 + 1;
                bpf::update(self.tokens.as_fd(), &bucket.to_ne_bytes(), &full_at.to_ne_bytes())?;
            }
            let flags = rule.flags | (u32::from(!prefixes.is_empty()) * armed_flags::HAS_EXEMPTIONS);
            table.rules[position] = ArmedRule { flags, ..*rule };
            table.capacities |= u64::from(rule.action == armed_action::CAPACITY) << position;
            exemptions.extend(prefixes.iter().map(|prefix| exemption(position as u32, *prefix)));
            let key =
                |&(prefix, port): &(IpNet, u16)| exemption(Exemption::listed(position as u32, port), prefix);
            exemptions.extend(listed.iter().map(key));
        }
        write(&table)?;
        self.replace_exemptions(&exemptions)?;
        table.armed = positions.iter().fold(0, |armed, position| armed | 1 << position);
        write(&table)?;
        // A traffic check exempts nearly every source, and the fast path does not apply its rules.
        let defences = rules.iter().filter(|one| one.rule.action < armed_action::CHECK_DROP);
        let exempt = ExemptNetworks::of(defences.flat_map(|one| one.exemptions.iter().copied()));
        index::write(
            self.index.as_fd(),
            index::of(&table, &sets.fold(exempt, ExemptNetworks::with)),
            table.until,
        )
    }

    fn replace_exemptions(&self, wanted: &BTreeSet<Exemption>) -> io::Result<()> {
        let found = bpf::read_all(self.exemptions.as_fd())?;
        let found: BTreeSet<Exemption> =
            found.iter().map(|(key, _)| bytemuck::pod_read_unaligned(key)).collect();
        wanted
            .difference(&found)
            .try_for_each(|key| bpf::update(self.exemptions.as_fd(), bytemuck::bytes_of(key), &[1]))?;
        found
            .difference(wanted)
            .try_for_each(|key| bpf::delete(self.exemptions.as_fd(), bytemuck::bytes_of(key)))
    }
}

pub fn read_table(map: BorrowedFd) -> io::Result<Box<ArmedRules>> {
    let mut table: Box<ArmedRules> = Box::new(bytemuck::Zeroable::zeroed());
    bpf::lookup(map, &0u32.to_ne_bytes(), bytemuck::bytes_of_mut(&mut *table))?;
    Ok(table)
}

/// Returns the position of each rule, and the bits of those that are already armed.
fn positions(table: &ArmedRules, rules: &[KernelRule]) -> (Vec<usize>, u64) {
    let identity = |rule: &ArmedRule| {
        let kind = (rule.action, rule.flags & armed_flags::LISTED_SOURCES);
        (rule.destination, rule.destination_mask, rule.signature, rule.signature_mask, kind)
    };
    let mut kept = 0u64;
    let mut keep = |wanted: &KernelRule| {
        let is_same = |at: &usize| {
            (table.armed & !kept) >> at & 1 == 1 && identity(&table.rules[*at]) == identity(&wanted.rule)
        };
        let position = (0..MAX_ARMED).find(is_same)?;
        kept |= 1 << position;
        Some(position)
    };
    let known: Vec<Option<usize>> = rules.iter().map(&mut keep).collect();
    let mut free = (0..MAX_ARMED).filter(|at| kept >> at & 1 == 0);
    (known.into_iter().filter_map(|position| position.or_else(|| free.next())).collect(), kept)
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
