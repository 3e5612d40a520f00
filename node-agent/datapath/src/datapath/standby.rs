//! Arms the standby defences of the active plan, and gives the agent the facts that it needs to choose them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use sluice_abi::proof::Served;
use sluice_abi::{ArmedRule, SharedMap, armed_action, armed_flags, kind, packet_signature};
use sluice_plan::{NodePlan, StandbyDefence};

use super::Datapath;
use crate::armed::{ArmedMaps, KernelRule, halves, interface_bits, widened};
use crate::bpf::LinkMode;
use crate::error::{Context, Problem, Result};
use crate::load::node_config;
use crate::outcome::PolicyOutcome;
use crate::proofs::Proofs;
use crate::replies::ReplyLimits;
use crate::select::selects;
use crate::sets;
use crate::slots::SlotKey;
use crate::tap::drops::since_boot;

/// The program keeps the rules for this long after the agent's last write. That covers an upgrade of the agent.
const LEASE: Duration = Duration::from_secs(60);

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
    /// For a capacity, the rate above which one source yields to the others, and the most that it can get.
    pub source_share: u64,
    pub source_ceiling: u64,
    /// Further sources that it leaves alone.
    pub spared: Vec<IpAddr>,
    /// The addresses and ports of a rule with one of the flags `LISTED_*`.
    pub listed: Vec<(IpAddr, u16)>,
    /// When the flood began. The sources that the node has served earlier are regulars.
    pub began: Instant,
    /// The lengths of the IP packets that pass a rule with `SPARES_REGULARS`.
    pub passed_lengths: Range<u16>,
}

/// The defences and the rules of a traffic check, which share one table.
#[derive(Default)]
pub(super) struct WantedRules {
    rules: Vec<StandbyRule>,
    open_ports: BTreeSet<u16>,
    pub check: Vec<KernelRule>,
}

impl Datapath {
    /// Replaces the armed rules. It leaves out those that the active plan does not allow. The caller repeats it while a rule is
    /// armed, and after each change of the plan.
    pub fn arm(&self, rules: &[StandbyRule], open_ports: &BTreeSet<u16>) -> Result<()> {
        self.change_armed(|wanted| (wanted.rules, wanted.open_ports) = (rules.to_vec(), open_ports.clone()))
    }

    pub(super) fn change_armed(&self, change: impl FnOnce(&mut WantedRules)) -> Result<()> {
        let mut wanted = self.armed.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut wanted);
        let WantedRules { rules, open_ports, check } = &*wanted;
        let maps = [SharedMap::Armed, SharedMap::Exemptions].map(|map| self.pinned.on_demand(map));
        let ([Some(table), Some(exemptions)], Some(current)) = (maps, &self.current) else { return Ok(()) };
        let defences = rules.iter().filter_map(|rule| self.kernel_rule(&current.plan, rule));
        // The last rules are left out of a full table.
        let rules: Vec<_> = defences.chain(check.iter().cloned()).collect();
        let maps = ArmedMaps { rules: table.as_fd(), exemptions: exemptions.as_fd() };
        maps.write(&rules, open_ports, since_boot()? + LEASE).context(|| "arming the standby defences".into())
    }

    pub fn reply_limits(&self) -> ReplyLimits<'_> {
        ReplyLimits(self.pinned.replies.as_fd())
    }

    /// Returns `None` until a program can challenge.
    pub fn proofs(&self) -> Option<Proofs> {
        let (trusted, words) =
            (self.pinned.on_demand(SharedMap::Trusted)?, self.pinned.on_demand(SharedMap::Proofs)?);
        Some(Proofs { words, trusted, multipliers: node_config(self.state.limit_seed).multipliers })
    }

    /// Sets warnings about defences, each with its policy's uid. They appear when the plan is next applied. Returns whether they changed.
    pub fn set_defence_warnings(&mut self, warnings: Vec<(String, Problem)>) -> bool {
        std::mem::replace(&mut self.defence_warnings, warnings) != self.defence_warnings
    }

    pub(super) fn warn_of_defences(&self, policies: &mut [PolicyOutcome]) {
        for outcome in policies {
            let own = self.defence_warnings.iter().filter(|(uid, _)| *uid == outcome.policy.uid);
            outcome.notes.extend(own.map(|(_, warning)| warning.clone()));
        }
    }

    fn has_generic_link(&self) -> bool {
        self.links.values().any(|link| link.mode() == LinkMode::Generic)
    }

    /// Whether the address is one of the node's own, and no VIP.
    pub fn is_local(&self, address: IpAddr) -> bool {
        self.node_maps.site.addresses.contains(&address)
    }

    /// Returns every index that a packet may have as its interface if the protection with this uid samples it.
    pub fn interfaces_of(&self, protection: &str) -> BTreeSet<u32> {
        let mut parts = self.current.iter().flat_map(|current| &current.plan.filters.parts);
        let Some(part) = parts.find(|part| part.policy.uid == protection) else { return BTreeSet::new() };
        let selected = self.interfaces.iter().filter(|interface| selects(&part.interfaces, interface));
        selected.flat_map(|interface| interface.ingress_indexes()).collect()
    }

    fn kernel_rule(&self, plan: &NodePlan, rule: &StandbyRule) -> Option<KernelRule> {
        let standby = plan.standby.iter().find(|standby| standby.protection == rule.protection)?;
        let needs_flows = !matches!(rule.action, armed_action::LIMIT | armed_action::CHALLENGE);
        (standby.armable().any(|defence| defence == rule.defence)
            && (!needs_flows || self.has_flow_evidence()))
        .then_some(())?;
        let counter = SlotKey { policy: rule.protection.clone(), name: rule.defence.counter().to_owned() };
        let set_bit = |name: &String| self.state.set_places.get(&sets::key(name)).map(|place| 1u64 << place);
        let is_ipv4 = rule.target.addr().is_ipv4();
        let family = if is_ipv4 { kind::FAMILY_V4 } else { kind::FAMILY_V6 } as u8;
        let ((address, length), ports) = (widened(rule.target), [rule.source_port, rule.destination_port]);
        let [source, destination] = ports.map(Option::unwrap_or_default);
        let [source_mask, destination_mask] = ports.map(|port| port.map_or(0, |_| u16::MAX));
        let interval = |per_second: u64| (1_000_000_000 / per_second.max(1)) as u32;
        let exemptions =
            standby.never_drop.iter().copied().chain(rule.spared.iter().copied().map(IpNet::from));
        let (share_interval, ceiling_interval) = match rule.action {
            armed_action::CAPACITY => {
                (interval(rule.source_share), interval(rule.source_ceiling.max(rule.source_share)))
            }
            _ => (rule.passed_lengths.start.into(), rule.passed_lengths.end.into()),
        };
        let age = rule.began.elapsed().min(Duration::from_nanos(Served::MAX_FLOOD << Served::TIME_SHIFT));
        let began = (since_boot().ok()?.saturating_sub(age).as_nanos() >> Served::TIME_SHIFT) as u32;
        let generic = if self.has_generic_link() { armed_flags::GENERIC } else { 0 };
        Some(KernelRule {
            rule: ArmedRule {
                destination: halves(address),
                destination_mask: halves(u128::MAX.checked_shl(128 - length).unwrap_or(0)),
                signature: packet_signature(family, rule.class, rule.protocol, source, destination),
                signature_mask: packet_signature(u8::MAX, u8::MAX, u8::MAX, source_mask, destination_mask),
                interfaces: interface_bits(&self.interfaces_of(&rule.protection)),
                exempt_sets: standby
                    .exempt_sets
                    .iter()
                    .try_fold(0, |bits, name| Some(bits | set_bit(name)?))?,
                interval: interval(rule.limit),
                share_interval,
                ceiling_interval,
                slot: self.state.slots.get(&counter)?,
                action: rule.action,
                flags: rule.flags | generic | began << armed_flags::BEGAN_SHIFT,
            },
            exemptions: exemptions.filter(|prefix| prefix.addr().is_ipv4() == is_ipv4).collect(),
            listed: rule.listed.clone(),
        })
    }
}
