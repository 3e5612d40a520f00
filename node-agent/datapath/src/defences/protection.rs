//! Completes the rules that a guard has chosen with the settings of their protection.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use sluice_abi::limiter::INITIAL_DEBT_NS;
use sluice_abi::proof::Served;
use sluice_abi::{ArmedRule, UNITS_PER_NS, armed_action, armed_flags, kind, packet_signature};
use sluice_plan::{Standby, StandbyDefence};

use crate::armed::{ClientRate, KernelRule, halves, interface_bits, widened};

/// A rule to arm. Its protection's settings in the active plan give its interfaces and exemptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyRule {
    /// The protection's uid.
    pub protection: String,
    pub defence: StandbyDefence,
    pub target: IpNet,
    /// One of `sluice_abi::packet_class`.
    pub class: u8,
    pub protocol: u8,
    pub source_port: Option<u16>,
    pub destination_port: Option<u16>,
    /// One of `sluice_abi::armed_action`, and bits of `sluice_abi::armed_flags`.
    pub action: u32,
    pub flags: u32,
    /// The packets per second that a limit or a capacity passes, or that regulars may send.
    pub limit: u64,
    /// The packets per second that a capacity passes from one source, if that has a limit of its own.
    pub source_limit: Option<u64>,
    /// The service has already had more than a capacity's burst, so the rule starts without one.
    pub starts_exhausted: bool,
    /// The rates that a capacity passes before any other packet.
    pub client_rates: Vec<ClientRate>,
    /// Further sources that the rule exempts.
    pub spared: Vec<IpAddr>,
    /// The prefixes and ports of a rule with one of the flags `LISTED_*`.
    pub listed: Vec<(IpNet, u16)>,
    /// The start of the flood. The sources that the node has served earlier are regulars.
    pub began: Instant,
    /// The lengths of the IP packets that pass a rule with `SPARES_REGULARS`.
    pub passed_lengths: Range<u16>,
}

impl StandbyRule {
    /// Returns the signature of the rule's packets, and the mask of its compared bits.
    fn signature(&self) -> (u64, u64) {
        let family = if self.target.addr().is_ipv4() { kind::FAMILY_V4 } else { kind::FAMILY_V6 };
        let source_port = self.source_port.unwrap_or(0);
        let destination_port = self.destination_port.unwrap_or(0);
        let signature =
            packet_signature(family as u8, self.class, self.protocol, source_port, destination_port);

        let port_mask = |port: Option<u16>| if port.is_some() { u16::MAX } else { 0 };
        let mask = packet_signature(
            u8::MAX,
            u8::MAX,
            u8::MAX,
            port_mask(self.source_port),
            port_mask(self.destination_port),
        );
        (signature, mask)
    }
}

/// Returns the time between two packets at this rate.
fn interval_ns(per_second: u64) -> u32 {
    (1_000_000_000 / per_second.max(1)) as u32
}

/// A protection of the active plan, with this node's allocations.
pub struct Protection {
    pub settings: Standby,
    pub interfaces: BTreeSet<u32>,
    /// The counter slot of each defence that may be armed.
    pub slots: Vec<(StandbyDefence, u32)>,
    /// See [`ArmedRule::exempt_sets`]. `None` if a set is missing.
    pub set_bits: Option<u64>,
    pub has_generic_link: bool,
}

impl Protection {
    /// Returns `None` if the protection does not allow the rule. `now` is the time of CLOCK_MONOTONIC.
    pub fn kernel_rule(&self, rule: &StandbyRule, now: Duration) -> Option<KernelRule> {
        let (address, prefix_length) = widened(rule.target);
        let (signature, signature_mask) = rule.signature();
        let (share_interval, ceiling_interval) = if rule.action == armed_action::CAPACITY {
            let source_interval = rule.source_limit.map_or(0, interval_ns);
            (source_interval, source_interval)
        } else {
            // The other actions use these two fields for the lengths that pass.
            (rule.passed_lengths.start.into(), rule.passed_lengths.end.into())
        };

        let max_age = Duration::from_nanos(Served::MAX_FLOOD << Served::TIME_SHIFT);
        let age = rule.began.elapsed().min(max_age);
        let began_ticks = (now.saturating_sub(age).as_nanos() >> Served::TIME_SHIFT) as u32;
        let mut flags = rule.flags | began_ticks << armed_flags::BEGAN_SHIFT;
        if self.has_generic_link {
            flags |= armed_flags::GENERIC;
        }

        let &(_, slot) = self.slots.iter().find(|(defence, _)| *defence == rule.defence)?;
        Some(KernelRule {
            rule: ArmedRule {
                destination: halves(address),
                destination_mask: halves(u128::MAX.checked_shl(128 - prefix_length).unwrap_or(0)),
                signature,
                signature_mask,
                interfaces: interface_bits(&self.interfaces),
                exempt_sets: self.set_bits?,
                interval: interval_ns(rule.limit),
                share_interval,
                ceiling_interval,
                slot,
                action: rule.action,
                flags,
            },
            exemptions: self.exemptions(rule),
            listed: rule.listed.clone(),
            client_rates: rule.client_rates.clone(),
            full_at: if rule.starts_exhausted {
                (now.as_nanos() as u64 + INITIAL_DEBT_NS) * UNITS_PER_NS
            } else {
                0
            },
        })
    }

    /// Returns the exempt prefixes of the target's IP family.
    fn exemptions(&self, rule: &StandbyRule) -> Vec<IpNet> {
        let spared = rule.spared.iter().copied().map(IpNet::from);
        let prefixes = self.settings.never_drop.iter().copied().chain(spared);
        prefixes.filter(|prefix| prefix.addr().is_ipv4() == rule.target.addr().is_ipv4()).collect()
    }
}
