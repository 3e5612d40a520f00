//! Runs test packets through the same eBPF program that nodes load.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, anyhow};
use sluice_abi::{
    DEFAULT_ENTRY, ESTABLISHED_ENTRY, Entry, HopState, MALFORMED_ENTRY, NO_TARGET, NextHop, Stage, reject,
};
use sluice_datapath::Site;
use sluice_datapath::load::{Layout, LoadError, LoadSpec, Loaded, load};
use sluice_datapath::test_run::{MIN_FRAME, Outcome, XdpAction};
use sluice_interpret::packet::Packet;
use sluice_interpret::{Connection, DEFAULT_NAME, ESTABLISHED_NAME, MALFORMED_NAME};
use sluice_plan::{BalancerPart, NodePlan};
use sluice_policy::AttachMode;

use super::decision::{Decider, Decision};
use super::interpreted::decider;
use crate::args::NodeArgs;
use crate::compile;
use crate::policies::Policies;

/// A rate in packets per second that no replay reaches.
const UNLIMITED_RATE: u32 = 1_000_000_000;

pub struct Kernel {
    plan: NodePlan,
    loaded: Loaded,
}

impl Kernel {
    /// Returns `None` only in the client build.
    pub fn load(policies: &Policies, place: &NodeArgs) -> anyhow::Result<Option<Kernel>> {
        let mut plan = compile::plan(&for_test_runs(policies, place.queue))?;
        // A capture replays faster than it was recorded, so the failsafe's rate limit would give wrong verdicts.
        plan.failsafe.packets_per_second = UNLIMITED_RATE;
        plan.failsafe.burst = u32::MAX;
        let spec = LoadSpec { hook: place.hook.into(), ..LoadSpec::everything(&plan) };
        let loaded = load(&plan, &spec).map_err(explain_load_error)?;
        if !plan.balancers.parts.is_empty() {
            loaded.put_balancers(&plan, &spec, &site(&plan, &place.node_address))?;
        }
        loaded
            .set_surroundings(&plan, &place.node_address)
            .context("setting the addresses of the simulated node")?;
        loaded.put_sets(&plan, &policies.sets).context("loading the address sets into the kernel")?;
        Ok(Some(Kernel { plan, loaded }))
    }

    /// Whether the frame has a whole Ethernet header, without which no kernel runs it.
    pub fn accepts(&self, frame: &[u8]) -> bool {
        frame.len() >= MIN_FRAME
    }

    /// Returns the decision, and the frame as it leaves the node if it is transmitted. Returns `None` for a frame that this kernel
    /// cannot run as a test frame.
    pub fn decide_at(
        &self,
        packet: &Packet<'_>,
        time: Duration,
    ) -> anyhow::Result<Option<(Decision, Option<Vec<u8>>)>> {
        let layout = if packet.merged { Layout::Merged } else { Layout::Plain };
        match self.loaded.run_at(packet.frame, time, layout) {
            Ok(outcome) => {
                let decision = self.decision(&outcome, packet.frame);
                let transmitted = (outcome.verdict == XdpAction::Tx).then_some(outcome.frame_out);
                Ok(Some((decision, transmitted)))
            }
            Err(error) if error.is_frame_rejected() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn decision(&self, outcome: &Outcome, frame: &[u8]) -> Decision {
        let verdict = match outcome.verdict {
            XdpAction::Aborted => "Aborted",
            XdpAction::Drop if u32::from(outcome.trace.rejection) != reject::NO_ANSWER => "Reject",
            XdpAction::Drop => "Drop",
            XdpAction::Pass => "Pass",
            XdpAction::Redirect if outcome.trace.stage == Stage::Filter as u8 => "Redirect",
            // Only a rule's redirect is shown as one. The redirect of another stage transmits the packet.
            XdpAction::Tx | XdpAction::Redirect => "Tx",
        };
        let trace = outcome.trace;
        if trace.stage == Stage::Failsafe as u8 {
            return Decision::of_failsafe(self.entry(trace.audited));
        }
        if trace.stage == Stage::Balancer as u8 {
            return self.balanced(verdict, trace.target, frame);
        }
        let decided = if trace.stage == Stage::Filter as u8 { self.entry(trace.entry) } else { None };
        Decision::of_filters(verdict, decided, self.entry(trace.audited), trace.malformed != 0)
    }

    /// Returns the policy and the rule of the classifier's entry with this index, or `None` if there is no such entry.
    fn entry(&self, index: u16) -> Option<Decider> {
        let entries: &[Entry] = bytemuck::try_cast_slice(&self.plan.filters.tables.entries).ok()?;
        let entry = entries.get(usize::from(index))?;
        let part = self.plan.filters.parts.get(usize::from(entry.filter))?;
        let name = match entry.rule {
            DEFAULT_ENTRY => DEFAULT_NAME,
            MALFORMED_ENTRY => MALFORMED_NAME,
            ESTABLISHED_ENTRY => ESTABLISHED_NAME,
            rule => part.rules.get(usize::from(rule))?,
        };
        Some(decider(&part.policy.name, name))
    }

    fn balanced(&self, verdict: &'static str, target_index: u32, frame: &[u8]) -> Decision {
        let mut decision =
            Decision { verdict, stage: "LoadBalancer", mode: Some("Enforce"), ..Decision::default() };
        match self.target(target_index) {
            Some((balancer, backend)) => {
                decision.policy = Some(balancer.policy.name.clone());
                if verdict == "Tx" {
                    decision.backend = Some(backend.to_string());
                }
            }
            None => decision.policy = self.balancer(frame).map(|balancer| balancer.policy.name.clone()),
        }
        decision
    }

    /// Returns the balancer and the backend of a target. The index counts the targets of all balancers.
    fn target(&self, index: u32) -> Option<(&BalancerPart, IpAddr)> {
        if index == NO_TARGET {
            return None;
        }
        let balancers = self.plan.balancers.parts.iter();
        let mut targets =
            balancers.flat_map(|part| part.targets.iter().map(move |target| (part, target.backend)));
        targets.nth(index as usize)
    }

    /// Finds the balancer of a packet that got no backend, which the trace does not name: that of its port, or else of its VIP.
    fn balancer(&self, frame: &[u8]) -> Option<&BalancerPart> {
        let packet = Packet::parse(frame);
        let vip = packet.ip?.destination;
        let with_vip = || self.plan.balancers.parts.iter().filter(|part| part.addresses().contains(&vip));
        if let Some(connection) = Connection::named_by(&packet)
            && let Some(balancer) =
                with_vip().find(|part| part.serves(vip, connection.protocol, connection.local.port()))
        {
            return Some(balancer);
        }
        with_vip().next()
    }
}

/// Rewrites the policies, so that a test run gives the verdicts of a packet that a NIC has received on `queue`.
///
/// A test run passes no NIC, and always arrives on queue 0.
fn for_test_runs(policies: &Policies, queue: u16) -> Policies {
    /// Puts a filter before those of users and mitigations.
    const OFFLOAD_PRIORITY_BONUS: i32 = 1 << 30;
    let mut policies = policies.clone();
    for filter in &mut policies.filters {
        if filter.attach == AttachMode::Offload {
            filter.attach = AttachMode::Auto;
            filter.priority += OFFLOAD_PRIORITY_BONUS;
        }
        let lists = filter.rules.iter_mut().map(|rule| &mut rule.matches.patterns.queues);
        for queues in lists.filter(|queues| !queues.is_empty()) {
            let has_queue = queues.iter().any(|range| range.contains(&queue));
            let test_queue = 0..=0;
            let other_queue = 1..=1;
            *queues = vec![if has_queue { test_queue } else { other_queue }];
        }
    }
    policies
}

/// Gives each backend a next hop without an MTU or MAC addresses. Tunnels start at the node's first address of their family.
fn site(plan: &NodePlan, node_addresses: &[IpAddr]) -> Site {
    let hop = |backend: IpAddr| {
        let source = match node_addresses.iter().find(|address| address.is_ipv4() == backend.is_ipv4()) {
            Some(IpAddr::V4(address)) => address.to_ipv6_mapped().octets(),
            Some(IpAddr::V6(address)) => address.octets(),
            None => [0; 16],
        };
        (backend, NextHop { source, mtu: u16::MAX, state: HopState::Resolved as u8, ..NextHop::default() })
    };
    let targets = plan.balancers.parts.iter().flat_map(|part| &part.targets);
    Site { next_hops: targets.map(|target| hop(target.backend)).collect(), ..Site::default() }
}

fn explain_load_error(error: LoadError) -> anyhow::Error {
    let is_permission_error = |cause: &(dyn std::error::Error + 'static)| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    if anyhow::Chain::new(&error).any(is_permission_error) {
        return anyhow!(
            "no permission to load the eBPF program: run this as root (or with CAP_BPF, CAP_NET_ADMIN and \
             CAP_PERFMON), or add --interpret, which needs no privileges"
        );
    }
    anyhow::Error::new(error).context("the kernel rejected the eBPF program (--interpret does not need it)")
}
