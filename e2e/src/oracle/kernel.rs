//! Loads a node's plan and runs packets through it, as the kernel side of the comparison.

use std::cell::OnceCell;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use sluice_abi::{
    Counted as AbiCounted, Counter, Feature, NO_TARGET, Stage as AbiStage, Stat, Trace, reject,
};
use sluice_datapath::load::{Layout, LoadError, LoadSpec, Loaded, Patch, load_patched};
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{CounterNames, SlotKey, mask};
use sluice_interpret::{Counted, DEFAULT_NAME, ESTABLISHED_NAME, MALFORMED_NAME, Rejection, Stage};
use sluice_plan::NodePlan;
use sluice_policy::Hook;
use sluice_testkit::netns::{self, Netns};

use super::build::HERE;
use super::count::{Count, Counts, Key};
use super::node::Node;
use super::observed::Observed;

pub struct Kernel {
    loaded: Loaded,
    names: CounterNames,
    /// Backend of each target.
    backends: Vec<IpAddr>,
    live: Option<Live>,
}

/// The state of live runs, which repeat each packet as if it arrived on an interface.
/// A staged run records a trace, and packets without a trace take a different code path.
struct Live {
    ingress: u32,
    /// A second copy of a program with rate limits, because both runs of a packet would otherwise charge the same bucket.
    copy: Option<Loaded>,
    /// The number of staged packets that exceeded the failsafe rate. Live packets are limited separately.
    limited: u64,
    /// A rule has redirected a staged packet. The test has no targets, so a live one would get the fallback.
    has_redirected: bool,
}

/// The kernel's result for one packet.
pub struct Observation {
    pub seen: Observed,
    pub target: Option<Target>,
    /// The verdict of the live run. `None` if it could legitimately differ from the staged verdict.
    pub live: Option<XdpAction>,
}

/// The backend that the balancer chose, and its counter.
pub struct Target {
    pub backend: IpAddr,
    pub key: Key,
}

impl Kernel {
    /// Loads `plan`, which a test may have changed, and applies `patches` to the program.
    pub fn load(node: &Node, plan: &NodePlan, patches: &[Patch]) -> anyhow::Result<Kernel> {
        let load = |has_test_clock| {
            let spec = LoadSpec { has_test_clock, ..spec(node, plan) };
            let loaded = load_patched(plan, &spec, patches).context("the plan does not load")?;
            loaded.set_surroundings(plan, &node.world.node_addresses)?;
            loaded.put_sets(plan, &node.world.sets)?;
            anyhow::Ok(loaded)
        };
        let loaded = load(false)?;
        let parts = plan.balancers.parts.iter();
        let backends = parts.flat_map(|part| part.targets.iter().map(|target| target.backend)).collect();
        let live = has_comparable_live_runs(&loaded).then(|| {
            let copy = loaded.config().has(Feature::Limits).then(|| load(true)).transpose()?;
            anyhow::Ok(Live { ingress: interface()?, copy, limited: 0, has_redirected: false })
        });
        Ok(Kernel { loaded, names: CounterNames::of(plan)?, backends, live: live.transpose()? })
    }

    pub fn see(&mut self, frame: &[u8], time: Duration, layout: Layout) -> anyhow::Result<Observation> {
        let outcome = self.loaded.run_at(frame, time, layout)?;
        let trace = outcome.trace;
        let decider = self.entry(trace.entry)?.filter(|_| trace.stage == AbiStage::Filter as u8);
        let target = self.target(&trace, outcome.verdict)?;
        let balancer =
            target.as_ref().filter(|_| outcome.verdict == XdpAction::Tx).map(|target| &target.key.0);
        let stage = stage(&trace, decider)?;
        let seen = Observed {
            verdict: outcome.verdict,
            rejection: match u32::from(trace.rejection) {
                reject::RESET => Some(Rejection::Reset),
                reject::PORT_UNREACHABLE => Some(Rejection::PortUnreachable),
                _ => None,
            },
            stage,
            policy: balancer.or(decider.map(|key| &key.policy)).cloned(),
            rule: decider.filter(|_| stage == Stage::Filter).map(|key| key.name.clone()),
            audited: self.entry(trace.audited)?.map(|key| (key.policy.clone(), key.name.clone())),
            malformed: trace.malformed != 0,
            mark: (trace.mark.value, trace.mark.mask),
        };
        let mut live = self.run_live(frame, time, stage, outcome.verdict)?;
        // A live packet gets its answer if the budgets allow that.
        if seen.rejection.is_some() && live == Some(XdpAction::Tx) {
            live = Some(XdpAction::Drop);
        }
        Ok(Observation { seen, target, live })
    }

    fn run_live(
        &mut self,
        frame: &[u8],
        time: Duration,
        stage: Stage,
        staged: XdpAction,
    ) -> anyhow::Result<Option<XdpAction>> {
        let Some(live) = &mut self.live else { return Ok(None) };
        let limited = self.loaded.staged_stat(Stat::FailsafeLimited)?;
        let is_limited = std::mem::replace(&mut live.limited, limited) != limited;
        let is_redirected = (stage, staged) == (Stage::Filter, XdpAction::Redirect);
        live.has_redirected |= is_redirected;
        // The copy's buckets differ once it has missed a packet that the rules have seen.
        let has_diverged = live.copy.is_some() && (limited != 0 || live.has_redirected);
        if is_limited || is_redirected || has_diverged {
            return Ok(None);
        }
        live.copy.iter().try_for_each(|copy| copy.set_clock(time))?;
        // A test's next hops have no interface. A staged run treats that as the ingress interface, but a live run redirects.
        let verdict = live.copy.as_ref().unwrap_or(&self.loaded).repeat(frame, 1, live.ingress)?;
        Ok(Some(if verdict == XdpAction::Redirect { XdpAction::Tx } else { verdict }))
    }

    /// Returns the counters of the staged runs since loading.
    pub fn counts(&self) -> anyhow::Result<Counts> {
        self.counts_of(|slot, kind| self.loaded.staged_counter(slot, kind))
    }

    /// Returns the counters of the live runs, or `None` if they could legitimately differ from the staged counters.
    pub fn live_counts(&self) -> anyhow::Result<Option<Counts>> {
        match &self.live {
            Some(Live { limited: 0, has_redirected: false, copy, .. }) => {
                let loaded = copy.as_ref().unwrap_or(&self.loaded);
                self.counts_of(|slot, kind| loaded.live_counter(slot, kind)).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn counts_of(
        &self,
        counter: impl Fn(u32, AbiCounted) -> Result<Counter, LoadError>,
    ) -> anyhow::Result<Counts> {
        let kinds = [
            (AbiCounted::Pass, Counted::Pass),
            (AbiCounted::Drop, Counted::Drop),
            (AbiCounted::Next, Counted::Next),
            (AbiCounted::Audited, Counted::Audited),
            (AbiCounted::Continue, Counted::Continue),
            (AbiCounted::REDIRECT, Counted::Redirect),
        ];
        let CounterNames { entries, vips, targets, addresses, limits: _, sets: _, standby: _ } = &self.names;
        let mut counts = Counts::default();
        for (slot, SlotKey { policy, name }) in
            (0..).zip(entries.iter().chain(vips).chain(targets).chain(addresses))
        {
            for (kind, counted) in kinds {
                let counter = counter(slot, kind)?;
                if counter.packets > 0 {
                    // A rule may compile to several entries, which share a slot on a node.
                    let count: &mut Count =
                        counts.0.entry((policy.clone(), name.clone(), counted)).or_default();
                    count.packets += counter.packets;
                    count.bytes += counter.bytes;
                }
            }
            // The test's next hops take every frame. Rules count their redirects in this element.
            let oversize = counter(slot, AbiCounted::Oversize)?.packets;
            ensure!(
                oversize == 0 || (slot as usize) < entries.len(),
                "{name} counts {oversize} packets as too long"
            );
        }
        Ok(counts)
    }

    fn entry(&self, entry: u16) -> anyhow::Result<Option<&SlotKey>> {
        if entry == u16::MAX {
            return Ok(None);
        }
        let owner = self.names.entries.get(usize::from(entry));
        Ok(Some(owner.with_context(|| format!("the trace names entry {entry}"))?))
    }

    fn target(&self, trace: &Trace, verdict: XdpAction) -> anyhow::Result<Option<Target>> {
        if trace.stage != AbiStage::Balancer as u8 || trace.target == NO_TARGET {
            return Ok(None);
        }
        let index = trace.target as usize;
        let known = self.names.targets.get(index).zip(self.backends.get(index));
        let (SlotKey { policy, name }, backend) =
            known.with_context(|| format!("the trace names target {index}"))?;
        let counted = if verdict == XdpAction::Drop { Counted::Drop } else { Counted::Pass };
        Ok(Some(Target { backend: *backend, key: (policy.clone(), name.clone(), counted) }))
    }
}

/// Whether a live run has the verdict of a staged one. The interpreter has no flows and no challenges, so the data plane's test
/// `stateful` has a model of those. A rate limit needs a second load, which only a fast path is worth.
fn has_comparable_live_runs(loaded: &Loaded) -> bool {
    let has = |feature| loaded.config().has(feature);
    loaded.hook() == sluice_plan::Hook::Xdp
        && !has(Feature::Challenge)
        && !has(Feature::Connections)
        && (!has(Feature::Limits) || loaded.has_fast_path())
}

/// Returns the index of an ingress interface. The first call moves the thread into a private network namespace.
pub fn interface() -> anyhow::Result<u32> {
    thread_local!(static MADE: OnceCell<(u32, Netns)> = const { OnceCell::new() });
    MADE.with(|made| {
        if let Some((index, _)) = made.get() {
            return Ok(*index);
        }
        netns::enter_new_without_ipv6()?;
        let other_end = Netns::without_ipv6()?;
        other_end.plug("eth0", "02:00:00:00:00:01")?;
        let index = netns::index("eth0")?;
        Ok(made.get_or_init(|| (index, other_end)).0)
    })
}

/// Filters and balancers that select the test's interface by name. Slots are numbered: entries, VIPs, targets, VIP addresses.
fn spec(node: &Node, plan: &NodePlan) -> LoadSpec {
    let mut spec = LoadSpec::everything(plan);
    spec.hook = match node.world.hook {
        Hook::Xdp => sluice_plan::Hook::Xdp,
        Hook::TcIngress => sluice_plan::Hook::TcIngress,
        Hook::TcEgress => sluice_plan::Hook::TcEgress,
    };
    let is_here = |names: &[String]| names.iter().any(|name| name == HERE);
    spec.mask = mask(plan, |filter| is_here(&plan.filters.parts[filter].interfaces.names));
    let balancers = plan.balancers.parts.iter().enumerate();
    let balances = |part: &sluice_plan::BalancerPart| {
        spec.hook == sluice_plan::Hook::Xdp && is_here(&part.interfaces.names)
    };
    let here: Vec<usize> = balancers.filter(|(_, part)| balances(part)).map(|(index, _)| index).collect();
    spec.balancers = sluice_datapath::BalancerMask::of(&plan.balancers.parts, &here);
    spec
}

fn stage(trace: &Trace, decider: Option<&SlotKey>) -> anyhow::Result<Stage> {
    Ok(match trace.stage {
        stage if stage == AbiStage::None as u8 => Stage::Default,
        stage if stage == AbiStage::Failsafe as u8 => Stage::Failsafe,
        stage if stage == AbiStage::Balancer as u8 => Stage::LoadBalancer,
        stage if stage == AbiStage::Filter as u8 => {
            match decider.context("a filter decided, but no entry")?.name.as_str() {
                DEFAULT_NAME => Stage::Default,
                MALFORMED_NAME => Stage::Malformed,
                ESTABLISHED_NAME => Stage::Established,
                _ => Stage::Filter,
            }
        }
        other => anyhow::bail!("the trace names stage {other}"),
    })
}
