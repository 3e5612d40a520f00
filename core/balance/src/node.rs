//! The state machine of one node's load balancers.
//!
//! The driver passes each event to [`Node::handle`]. It then applies the results of [`Node::poll_output`] in order, until there are none.
//! It polls again after the next event, or at [`Node::next_timeout`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use crate::assessment::{Assessment, Assessor};
use crate::attraction::{Attraction, Attractor, Exit};
use crate::checks::{Checks, Health, Paths, kube_proxy, routes};
use crate::forwarding::Detours;
use crate::report::Report;
use crate::view::View;

/// The resolution of the node's timers.
const TICK: Duration = Duration::from_millis(500);

pub enum Input {
    View(View),
    Paths(Paths),
    Programs(Programs),
    /// The current results of all checks.
    Results(Vec<Health>),
    /// Whether the agent has a connection to the operator.
    Connected(bool),
    /// Whether a neighbour has newer load balancers.
    Behind(bool),
    /// Whether any BGP session is established.
    Router(bool),
    /// The [`strays`](crate::strays) of this node's own program. The driver reads them before each poll.
    Strays(u64),
    /// The uids of the Services whose address this node's kube-proxy does not translate.
    Untranslated(BTreeSet<String>),
    /// The agent is about to exit.
    Exit(Exit),
}

/// The programs that are attached to the node's interfaces.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Programs {
    /// The interfaces on which checks can use the tunnel.
    pub interfaces: BTreeSet<u32>,
    pub has_cni_program: bool,
}

/// Each output replaces the previous one of its kind.
pub enum Output {
    Checks(Checks),
    /// The [`proxy`](sluice_abi::proxy) flags for this node's pongs.
    Proxies(u16),
    /// By load balancer uid. The driver installs and stores them.
    Detours(BTreeMap<String, Detours>),
    /// The health of each load balancer's backends, for the leader.
    Votes(Vec<Health>),
    Report(Report),
    Attraction(Box<Attraction>),
}

/// The steps of a decision, from the last to the first. An input repeats one step and all that follow it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Attract,
    Assess,
    DeriveChecks,
}

/// The latest output of each kind.
#[derive(Default)]
struct Published {
    proxies: Option<u16>,
    detours: Option<BTreeMap<String, Detours>>,
    votes: Option<Vec<Health>>,
    report: Option<Report>,
    attraction: Option<Attraction>,
}

pub struct Node {
    view: View,
    paths: Paths,
    programs: Programs,
    results: Vec<Health>,
    checks: Checks,
    assessor: Assessor,
    assessment: Assessment,
    attractor: Attractor,
    /// The first step that the next decision must repeat.
    outdated: Option<Step>,
    decided_at: Instant,
    published: Published,
    outputs: VecDeque<Output>,
}

impl Node {
    /// Starts from the stored plan and [its detours](Detours::at_start), which the kernel already has. After a boot, no program was attached before.
    pub fn new(view: View, detours: BTreeMap<String, Detours>, has_booted: bool, now: Instant) -> Node {
        let mut assessor = Assessor::resuming(&view.plan, &detours, now);
        assessor.has_booted = has_booted;
        Node {
            attractor: Attractor::new(&view, now),
            view,
            paths: Paths::default(),
            programs: Programs::default(),
            results: Vec::new(),
            checks: Checks::new(),
            assessor,
            assessment: Assessment::new(),
            outdated: Some(Step::DeriveChecks),
            decided_at: now,
            published: Published { proxies: Some(0), detours: Some(detours), ..Published::default() },
            outputs: VecDeque::new(),
        }
    }

    pub fn handle(&mut self, input: Input) {
        let step = match &input {
            Input::Programs(programs) if *programs == self.programs => None,
            Input::Strays(strays) if *strays == self.assessor.own_strays => None,
            Input::View(_) | Input::Paths(_) | Input::Programs(_) => Some(Step::DeriveChecks),
            Input::Results(_) | Input::Strays(_) | Input::Untranslated(_) => Some(Step::Assess),
            Input::Connected(_) | Input::Behind(_) | Input::Router(_) | Input::Exit(_) => Some(Step::Attract),
        };
        self.outdated = self.outdated.max(step);
        match input {
            Input::View(view) => self.view = view,
            Input::Paths(paths) => self.paths = paths,
            Input::Programs(programs) => self.programs = programs,
            Input::Results(results) => self.results = results,
            Input::Connected(is_connected) => self.attractor.is_connected = is_connected,
            Input::Behind(is_behind) => self.attractor.is_behind = is_behind,
            Input::Router(is_established) => self.attractor.set_router(is_established),
            Input::Strays(strays) => self.assessor.own_strays = strays,
            Input::Untranslated(uids) => self.assessor.untranslated = uids,
            Input::Exit(exit) => self.attractor.exit = Some(exit),
        }
    }

    pub fn poll_output(&mut self, now: Instant) -> Option<Output> {
        let is_due = self.outdated.is_some() || self.next_timeout().is_some_and(|timeout| timeout <= now);
        if self.outputs.is_empty() && is_due {
            self.decide(now);
        }
        self.outputs.pop_front()
    }

    /// Returns `None` on a node that has nothing to wait for.
    pub fn next_timeout(&self) -> Option<Instant> {
        let is_idle = self.view.plan.balancers.parts.is_empty() && self.attractor.has_current_plan();
        (!is_idle).then(|| self.decided_at + TICK)
    }

    /// Repeats the outdated steps and queues their outputs.
    /// The detours come before the attraction, so that the node attracts no traffic that it would lose.
    fn decide(&mut self, now: Instant) {
        let outdated = self.outdated.take();
        self.decided_at = now;
        if outdated >= Some(Step::DeriveChecks) {
            self.derive_checks();
            if let Some(detours) = &self.published.detours {
                self.assessor.adopt(&self.view.plan, detours, now);
            }
        }
        if outdated >= Some(Step::Assess) || self.assessor.has_timers() {
            self.assess(now);
        }
        let has_released = self.release_detours();
        if has_released {
            self.assess(now);
        }
        let attraction = self.attractor.decide(&self.view, &self.paths, &self.assessment, now);
        let report = Report::of(&self.view, &self.assessment, &attraction);
        self.outputs.extend(store_if_changed(&mut self.published.report, report).map(Output::Report));
        let changed = store_if_changed(&mut self.published.attraction, attraction);
        self.outputs.extend(changed.map(Box::new).map(Output::Attraction));
    }

    /// Hands ended detours over to the leader, and returns true if there were any.
    /// Only a current plan shows that the leader keeps the slots unsettled.
    fn release_detours(&mut self) -> bool {
        self.attractor.is_connected
            && self.attractor.has_current_plan()
            && self.assessor.release(&self.view.plan)
    }

    fn derive_checks(&mut self) {
        self.checks = routes::checks(&self.view.plan, &self.paths, &self.programs.interfaces);
        if let Some(fault) = &self.view.tunnel_fault {
            routes::fail_pings(&mut self.checks, fault);
        }
        self.checks.extend(kube_proxy::checks(&self.view.plan, &self.paths, &self.view.addresses));
        // A backend that is added again must not get the result of its earlier check.
        self.results.retain(|health| self.checks.contains_key(&health.check_id()));
        self.outputs.push_back(Output::Checks(self.checks.clone()));
    }

    fn assess(&mut self, now: Instant) {
        let Node { view, assessor, published, outputs, .. } = self;
        assessor.has_cni_program = self.programs.has_cni_program;
        assessor.is_connected = self.attractor.is_connected;
        let findings =
            assessor.assess(&view.plan, &self.checks, &self.paths, &self.results, &view.addresses, now);
        outputs.extend(store_if_changed(&mut published.proxies, findings.proxies).map(Output::Proxies));
        outputs.extend(store_if_changed(&mut published.detours, findings.detours).map(Output::Detours));
        outputs.extend(store_if_changed(&mut published.votes, findings.votes).map(Output::Votes));
        self.assessment = findings.assessment;
    }
}

/// Stores and returns the value if it differs from the `last` one.
fn store_if_changed<T: Clone + PartialEq>(last: &mut Option<T>, value: T) -> Option<T> {
    if last.as_ref() == Some(&value) {
        return None;
    }
    *last = Some(value.clone());
    Some(value)
}
