//! Runs the guards of the plan's protections on the node's samples, and arms their rules in the data plane.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::time::Instant;

use sluice_datapath::{DefenceHandle, DefenceView, FlowSample, SampleVerdict, receivers};
use sluice_flood::detect::{CapturedPacket, Rate};
use sluice_flood::mine::Packet;
use sluice_flood::standby::{Guard, LeaderRules, NodeSample, Rule, Treatment};
use sluice_plan::{NodePlan, Standby, StandbyDefence, protocol};
use sluice_policy::Threshold;
use sluice_problem::Problem;
use sluice_proto::v1::{self, SampleNote};

use super::facts::{DNS_PORT, Facts};
use super::{armed_rules, warnings};

/// Reports of one guard in one batch.
const REPORTS_PER_BATCH: usize = 4;
/// A starting agent leaves its predecessor's rules armed for this long, which its guards need to find a limit again.
const TAKEOVER_MS: i64 = 2_000;

pub struct Defences {
    started: Instant,
    settings: Vec<Standby>,
    /// One for each of the settings.
    guards: Vec<Guard>,
    /// The uids of the plan's mitigations.
    mitigations: BTreeSet<String>,
    /// For each VIP, whether it has TCP port 53.
    vips: BTreeMap<IpAddr, bool>,
    /// A mitigation is new or still loading. The retry test delays clients, so it waits for that mitigation to take effect.
    pub has_new_mitigation: bool,
    leader_rules: LeaderRules,
    /// The mitigations drop a flood, so they outlast their deadline.
    pub are_mitigations_needed: bool,
    /// `None` until the guards have the current settings. True if their defences were disabled for a pause.
    configured_as_paused: Option<bool>,
    /// The data plane lacks the guards' last change.
    is_write_due: bool,
    /// Until then, the previous agent's rules may stay. The first write ends that time.
    takeover_ends_at: Option<i64>,
    /// The armed rules as last logged, each with its protection's uid.
    logged: BTreeSet<(String, Rule)>,
}

impl Default for Defences {
    fn default() -> Defences {
        Defences {
            started: Instant::now(),
            settings: Vec::new(),
            guards: Vec::new(),
            mitigations: BTreeSet::new(),
            vips: BTreeMap::new(),
            has_new_mitigation: false,
            leader_rules: LeaderRules::default(),
            are_mitigations_needed: false,
            configured_as_paused: None,
            is_write_due: false,
            takeover_ends_at: None,
            logged: BTreeSet::new(),
        }
    }
}

impl Defences {
    /// The guards get the settings with the next tick.
    pub fn set_plan(&mut self, plan: &NodePlan) {
        let mitigations = plan.filters.parts.iter().filter(|part| part.spares_flows);
        let mitigations: BTreeSet<String> = mitigations.map(|part| part.policy.uid.clone()).collect();
        if !mitigations.is_subset(&self.mitigations) {
            self.has_new_mitigation = true;
        }
        if mitigations != self.mitigations {
            self.mitigations = mitigations;
            self.leader_rules = LeaderRules::default();
        }

        self.vips.clear();
        for part in &plan.balancers.parts {
            for vip in &part.vips {
                let has_dns_port = self.vips.entry(vip.address).or_default();
                *has_dns_port |= part.serves(vip.address, protocol::TCP, DNS_PORT);
            }
        }

        self.settings = plan.standby.clone();
        self.configured_as_paused = None;
    }

    /// Returns the samples per second that the guards need.
    pub fn samples_per_second(&self) -> Option<u32> {
        self.settings.iter().map(|standby| standby.samples_per_second).max()
    }

    /// Whether a rule or a mitigation needs its ticks on time, even without samples.
    pub fn is_active(&self) -> bool {
        self.is_write_due || !self.mitigations.is_empty() || self.has_rules()
    }

    /// Gives the guards the samples of an interval, and arms their rules if those have changed.
    pub fn tick(
        &mut self,
        kernel: &DefenceHandle,
        samples: &[FlowSample],
        interval: Range<Instant>,
        has_leader: bool,
    ) {
        let now_ms = (interval.end - self.started).as_millis() as i64;
        let elapsed_ms = (interval.end - interval.start).as_millis() as i64;
        let view = &*kernel.view();
        let has_new_settings = self.configure(view, now_ms);
        if has_new_settings {
            self.is_write_due = true;
        }

        let node = Facts { view, has_leader, vips: &self.vips };
        let (interfaces, samples) = self.parse_all(samples);
        for guard in &mut self.guards {
            let uid = guard.settings().protection.clone();
            let selected =
                samples.iter().zip(&interfaces).filter(|(_, interface)| view.selects(&uid, **interface));
            let has_changed = guard.tick(selected.map(|(sample, _)| sample), &node, elapsed_ms, now_ms);
            if has_changed {
                self.is_write_due = true;
            }
        }

        if self.has_new_mitigation {
            self.has_new_mitigation = false;
            for guard in &mut self.guards {
                guard.note_new_mitigation(now_ms);
            }
        }
        self.are_mitigations_needed =
            self.leader_rules.tick(&samples, &node, self.lowest_threshold(), elapsed_ms, now_ms);

        if self.is_write_due && !self.keeps_inherited_rules(view, now_ms) {
            self.is_write_due = false;
            self.takeover_ends_at = Some(now_ms);
            self.arm(kernel);
        }
        self.reset_excess_connections();
    }

    fn reset_excess_connections(&mut self) {
        let excess = self.guards.iter_mut().flat_map(Guard::take_excess_connections);
        let excess: BTreeSet<_> = excess.map(|connection| (connection.client, connection.server)).collect();
        if !excess.is_empty()
            && let Err(error) = receivers::reset_tcp_connections(&excess)
        {
            tracing::debug!(%error, "cannot reset the connections beyond a source's limit");
        }
    }

    /// Tells the leader that an armed rule has dropped the packet, or has let it through to see the node's reaction.
    pub fn annotate(&self, sample: &FlowSample, note: &mut SampleNote) {
        match self.treatment(sample) {
            Treatment::DroppedByStandby | Treatment::OverCapacity => {
                note.defended = true;
                note.no_such_name = None;
                // Any other reaction is a response to a client's retry.
                if note.reaction() == v1::Reaction::Unanswered {
                    note.set_reaction(v1::Reaction::Unspecified);
                }
            }
            Treatment::Trickled => {
                let mut rules = self.guards.iter().flat_map(Guard::rules);
                let packet = Packet::parse(&sample.bytes, sample.length);
                note.defended = packet.is_some_and(|packet| rules.any(|armed| armed.matches(&packet)));
            }
            _ => {}
        }
    }

    pub fn take_reports(&mut self) -> Vec<String> {
        let now = self.now_ms();
        self.guards
            .iter_mut()
            .flat_map(|guard| guard.take_reports(REPORTS_PER_BATCH, now))
            .map(|report| report.encode())
            .collect()
    }

    pub fn take_load_reports(&mut self) -> Vec<String> {
        let now = self.now_ms();
        self.guards
            .iter_mut()
            .filter_map(|guard| guard.take_load_report(now))
            .map(|report| report.encode())
            .collect()
    }

    /// Returns the guards' warnings, each with its protection's uid.
    pub fn warnings(&self) -> Vec<(String, Problem)> {
        self.guards.iter().flat_map(warnings::of_guard).collect()
    }

    /// Whether the previous agent's rules stay armed for now. The first call starts the takeover time.
    ///
    /// A limit that is armed again within that time keeps its bucket, and has no gap.
    fn keeps_inherited_rules(&mut self, view: &DefenceView, now: i64) -> bool {
        let ends_at = *self.takeover_ends_at.get_or_insert(now + TAKEOVER_MS);
        now < ends_at && !self.has_rules() && !self.guards.is_empty() && !view.is_paused
    }

    fn has_rules(&self) -> bool {
        self.guards.iter().any(|guard| guard.rules().next().is_some())
    }

    fn now_ms(&self) -> i64 {
        self.started.elapsed().as_millis() as i64
    }

    /// Gives the guards the current settings, unless they already have them. Returns true if they received new ones.
    fn configure(&mut self, view: &DefenceView, now: i64) -> bool {
        let is_paused = view.is_paused;
        if self.configured_as_paused == Some(is_paused) {
            return false;
        }
        self.configured_as_paused = Some(is_paused);

        let mut previous_guards = std::mem::take(&mut self.guards);
        for settings in &self.settings {
            let position =
                previous_guards.iter().position(|guard| guard.settings().protection == settings.protection);
            let mut guard = match position {
                Some(position) => previous_guards.swap_remove(position),
                None => Guard::default(),
            };
            let mut settings = settings.clone().for_node(|address| view.addresses.contains(&address));
            if is_paused {
                settings.defences = Vec::new();
                settings.guard.disabled = StandbyDefence::ALL.into();
            }
            guard.configure(&settings, now);
            self.guards.push(guard);
        }
        true
    }

    fn lowest_threshold(&self) -> Rate {
        let lowest = |rate: fn(&Standby) -> u64, default: u64| {
            self.settings.iter().map(rate).min().unwrap_or(default) as f64
        };
        let default = Threshold::default();
        Rate {
            packets_per_second: lowest(|standby| standby.packets_per_second, default.packets_per_second),
            bits_per_second: lowest(|standby| standby.bits_per_second, default.bits_per_second),
        }
    }

    /// Returns the samples that parse, and the interface of each. Without a guard or a mitigation, it parses nothing.
    fn parse_all(&self, samples: &[FlowSample]) -> (Vec<u32>, Vec<NodeSample>) {
        if self.guards.is_empty() && self.mitigations.is_empty() {
            return (Vec::new(), Vec::new());
        }
        samples.iter().filter_map(|sample| Some((sample.ifindex, self.parse(sample)?))).unzip()
    }

    fn parse(&self, sample: &FlowSample) -> Option<NodeSample> {
        Some(NodeSample {
            packet: Packet::parse(&sample.bytes, sample.length)?,
            captured: CapturedPacket { length: sample.length, bytes: sample.bytes.clone() },
            rate: sample.rate,
            flow: sample.flow.map(|flow| flow.to_word()),
            treatment: self.treatment(sample),
            is_at_backend: sample.flow.is_some_and(|flow| flow.was_decapsulated()),
        })
    }

    fn treatment(&self, sample: &FlowSample) -> Treatment {
        match (sample.verdict, sample.flow) {
            (SampleVerdict::Drop, _) => self.drop_treatment(sample),
            (SampleVerdict::Forward, _) => Treatment::Balanced,
            (SampleVerdict::Pass, Some(flow)) if flow.was_wanted() => Treatment::Wanted,
            (SampleVerdict::Pass, Some(flow)) if flow.has_trickled() => Treatment::Trickled,
            (SampleVerdict::Pass, _) => Treatment::Passed,
        }
    }

    /// Determines which kind of rule has dropped the packet.
    fn drop_treatment(&self, sample: &FlowSample) -> Treatment {
        let Some(owner) = &sample.owner else { return Treatment::Dropped };
        let is_by_protection = self.settings.iter().any(|standby| standby.protection == owner.policy);
        if is_by_protection && owner.name == StandbyDefence::Capacity.counter() {
            Treatment::OverCapacity
        } else if is_by_protection {
            Treatment::DroppedByStandby
        } else if self.mitigations.contains(&owner.policy) {
            Treatment::DroppedByMitigation
        } else {
            Treatment::Dropped
        }
    }

    fn arm(&mut self, kernel: &DefenceHandle) {
        let mut rules = Vec::new();
        let mut open_ports = BTreeSet::new();
        let mut armed = BTreeSet::new();
        for guard in &self.guards {
            rules.extend(armed_rules::of(guard, self.started));
            for armed_rule in guard.rules().filter(|rule| !rule.is_trial()) {
                armed.insert((guard.settings().protection.clone(), armed_rule.rule));
            }
            open_ports.extend(guard.open_ports());
        }
        if let Err(error) = kernel.arm(&rules, &open_ports) {
            tracing::error!(%error, "cannot arm the standby defences");
        }

        for (_, Rule { target, traffic }) in armed.difference(&self.logged) {
            tracing::warn!(%target, ?traffic, "armed a defence against a flood");
        }
        for (_, Rule { target, traffic }) in self.logged.difference(&armed) {
            tracing::info!(%target, ?traffic, "disarmed a defence");
        }
        self.logged = armed;
    }
}
