//! An agent process: the product's state machine and announcer, with models of its checks and its stream to the operator.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use sluice_abi::{HopState, NextHop};
use sluice_balance::attraction::{Attraction, revision};
use sluice_balance::checks::{
    Cause, Check, CheckId, CheckState, Checks, Failure, Health, Path, Pong, Route, to_abi,
};
use sluice_balance::{Input, Node, Programs, Report, View};
use sluice_election::{Announcements, Announcer, Binding};

use crate::faults::Faults;
use crate::history::{Event, Routing};
use crate::network::{Clock, HostId, IFINDEX, SECOND, Time, VIP, address, mac};

/// Both ends give up a stream that has been blocked for this long.
const STREAM_TIMEOUT: Time = 30 * SECOND;

/// The result of one attempt of a check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// Only a ping gets a pong with contents.
    Passed(Pong),
    Failed(Cause),
    TimedOut,
}

struct RunningCheck {
    check: Check,
    state: CheckState,
    due: Time,
    /// The start of an attempt that is waiting for its timeout.
    started: Option<Time>,
    pong: Pong,
}

pub struct Agent {
    pub node: Node,
    pub announcer: Announcer,
    checks: Vec<(CheckId, RunningCheck)>,
    pub is_behind: bool,
    pub is_connected: bool,
    has_router: bool,
    blocked_since: Option<Time>,
    /// The end of TCP's backoff, or of the wait between two attempts to connect.
    resumes_at: Time,
    pub reads_strays_at: Time,
    pub attraction: Attraction,
    pub votes: Vec<Health>,
    pub report: Report,
    /// The leader lacks the latest votes or report.
    pub has_news: bool,
}

impl Agent {
    pub fn new(host: HostId, hosts: usize, mut node: Node, clock: &Clock) -> Agent {
        let hop = NextHop {
            source: to_abi(address(host)),
            ifindex: IFINDEX,
            state: HopState::Resolved as u8,
            ..NextHop::default()
        };
        let path = |other| {
            (
                address(other),
                if other == host { Path::Local } else { Path::Resolved { hop, other_source: None } },
            )
        };
        node.handle(Input::Paths(BTreeMap::from_iter((0..hosts).map(path)).into()));
        node.handle(Input::Programs(Programs { interfaces: [IFINDEX].into(), has_cni_program: false }));
        let (announcer, checks, attraction, votes, report) = Default::default();
        Agent {
            node,
            announcer,
            checks,
            is_behind: false,
            is_connected: false,
            has_router: false,
            blocked_since: None,
            resumes_at: clock.now + 200,
            reads_strays_at: clock.now,
            attraction,
            votes,
            report,
            has_news: true,
        }
    }

    pub fn set_router(&mut self, is_established: bool) {
        if self.has_router != is_established {
            self.has_router = is_established;
            self.node.handle(Input::Router(is_established));
        }
    }

    /// The first attempts of new checks are spread out.
    pub fn set_checks(&mut self, wanted: Checks, now: Time) {
        let mut known = BTreeMap::from_iter(std::mem::take(&mut self.checks));
        for ((id, check), due) in wanted.into_iter().zip((now..now + 100).step_by(25).cycle()) {
            let new = RunningCheck {
                check,
                state: CheckState::default(),
                due,
                started: None,
                pong: Pong::default(),
            };
            let running = known.remove(&id).unwrap_or(new);
            self.checks.push((id, running));
        }
    }

    /// Runs the checks that are due, and passes changed results to the state machine.
    pub fn run_checks(&mut self, clock: &Clock, mut attempt: impl FnMut(&Route) -> Attempt) {
        let mut has_changed = false;
        for (_, running) in self.checks.iter_mut().filter(|(_, running)| running.due <= clock.now) {
            let summary = |one: &RunningCheck| {
                (one.state.health().map(|health| health.map_err(|failure| failure.cause)), one.pong)
            };
            let before = summary(running);
            running.advance(clock, &mut attempt);
            has_changed |= summary(running) != before;
        }
        if has_changed {
            let results =
                self.checks.iter().filter_map(|(id, running)| running.state.result(id, running.pong));
            self.node.handle(Input::Results(results.collect()));
        }
    }

    /// Returns whether messages pass between the agent and the operator now.
    pub fn follow_stream(
        &mut self,
        host: HostId,
        faults: &Faults,
        random: &mut StdRng,
        clock: &Clock,
    ) -> bool {
        let (now, was_connected) = (clock.now, self.is_connected);
        if !faults.reaches_operator(host) {
            self.is_connected &=
                !faults.has(Event::StopOperator) && now < self.blocked_since.unwrap_or(now) + STREAM_TIMEOUT;
            self.blocked_since.get_or_insert(now);
        } else if let Some(since) = self.blocked_since.take() {
            self.resumes_at = now + random.random_range(0..=(now - since).min(30 * SECOND));
        }
        let is_flowing = self.blocked_since.is_none() && now >= self.resumes_at;
        self.is_connected |= is_flowing;
        if self.is_connected != was_connected {
            self.node.handle(Input::Connected(self.is_connected));
            self.has_news = true;
        }
        is_flowing
    }

    pub fn announce(&mut self, host: HostId, view: &View, routing: Routing, clock: &Clock) {
        let Some(revision) = view.plan.balancers.parts.first().map(revision) else { return };
        let bind = |address| Binding { ifindex: IFINDEX, address, mac: mac(host) };
        let wanted = Announcements {
            vips: self
                .attraction
                .serving
                .iter()
                .copied()
                .filter(|_| routing == Routing::Arp)
                .map(bind)
                .collect(),
            last_resort: self.attraction.readiness.last_resort.clone(),
            held_back: self.attraction.held_back.clone(),
            preferred: self.attraction.preferred.clone(),
            pinned: self.attraction.pinned.clone(),
            leaving: self.attraction.leaving.clone(),
            spreadable: self.attraction.spreadable.clone(),
            was_cut_off: self.attraction.was_cut_off,
            revisions: [(VIP, revision)].into(),
            epoch: [1, 1, view.epoch.index],
            plan_revision: if routing == Routing::Arp { 0 } else { revision | 1 },
            interfaces: [bind(address(host))].into(),
            ..Announcements::default()
        };
        self.announcer.update(&wanted, clock.network());
    }
}

impl RunningCheck {
    fn advance(&mut self, clock: &Clock, attempt: impl FnOnce(&Route) -> Attempt) {
        let (check, milliseconds) =
            (self.state.paced(&self.check), |time: Duration| time.as_millis() as Time);
        let result = match self
            .started
            .map_or_else(|| attempt(&check.route), |_| Attempt::Failed(Cause::NoConnection))
        {
            Attempt::Passed(pong) => {
                self.pong = pong;
                Ok(())
            }
            Attempt::Failed(cause) => Err(Failure { cause, message: String::new() }),
            Attempt::TimedOut => {
                (self.started, self.due) = (Some(clock.now), clock.now + milliseconds(check.timeout));
                return;
            }
        };
        let started = self.started.take().unwrap_or(clock.now);
        self.state.record(&check, Clock { now: started, ..*clock }.network(), result);
        self.due = started + milliseconds(self.state.pause(self.state.paced(&self.check).interval));
    }
}
