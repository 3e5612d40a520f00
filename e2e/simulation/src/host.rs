//! A machine: its kernel, its disk and its agent.

use std::sync::Arc;

use sluice_balance::forwarding::Detours;
use sluice_balance::{Input, Node, Output, View};
use sluice_plan::{NodePlan, decode, encode};

use crate::agent::Agent;
use crate::history::Setup;
use crate::network::{Clock, HostId, SECOND, Time, UID, address};
use crate::outcome::Trace;
use crate::program::{Flows, Program, Records};
use crate::stack::Stack;

/// The table of handshakes is so small that the simulated SYN flood fills it.
const HANDSHAKE_GROUPS: usize = 16;

pub struct Host {
    pub id: HostId,
    setup: Setup,
    pub stack: Stack,
    /// `None` until the first agent after a boot starts.
    pub program: Option<Program>,
    pub agent: Option<Box<Agent>>,
    /// The stored plan.
    pub view: View,
    stored_detours: Vec<u8>,
    /// A plan on its way from the operator, with its arrival and its epoch.
    pub update: Option<(Time, u64, Arc<NodePlan>)>,
}

impl Host {
    pub fn new(id: HostId, setup: Setup) -> Host {
        let view = View { addresses: vec![address(id)], ..View::default() };
        Host {
            id,
            setup,
            stack: Stack::default(),
            program: None,
            agent: None,
            view,
            stored_detours: Vec::new(),
            update: None,
        }
    }

    pub fn start_agent(&mut self, clock: &Clock) {
        let detours = Detours::at_start(&self.view.plan, decode(&self.stored_detours).unwrap_or_default());
        let has_booted = self.program.is_none();
        let capacity = if self.setup.has_small_tables { 16 } else { sluice_abi::MAX_CONNECTIONS as usize };

        let program = self.program.get_or_insert_with(|| {
            Program::new(self.id, Records::new(capacity, HANDSHAKE_GROUPS), Flows::new(capacity))
        });
        program.set_plan(self.view.plan.clone());
        program.set_detours(detours.get(UID).cloned());
        program.proxies = 0;
        let node = Node::new(self.view.clone(), detours, has_booted, clock.node());
        (self.agent, self.update) = (Some(Agent::new(self.id, self.setup.hosts(), node, clock).into()), None);
    }

    /// Gives the state machine a plan that has arrived and the strays of its node, and carries out its outputs.
    pub fn drive(&mut self, clock: &Clock, trace: &mut Trace) {
        let (Some(agent), Some(program), id, now) = (&mut self.agent, &mut self.program, self.id, clock.now)
        else {
            return;
        };
        let mut must_announce = false;
        if let Some((_, epoch, plan)) = self.update.take_if(|(at, ..)| *at <= now) {
            trace.note(now, format_args!("host {id} has plan {epoch}"));
            program.set_plan(plan.clone());
            (self.view.plan, self.view.epoch.index, must_announce, agent.has_news) =
                (plan, epoch, true, true);
            agent.node.handle(Input::View(self.view.clone()));
        }
        if now >= agent.reads_strays_at {
            agent.node.handle(Input::Strays(program.flows.strays(now)));
            agent.reads_strays_at = now + SECOND / 2;
        }
        while let Some(output) = agent.node.poll_output(clock.node()) {
            match output {
                Output::Checks(checks) => agent.set_checks(checks, now),
                Output::Proxies(proxies) => program.proxies = proxies,
                Output::Detours(mut detours) => {
                    trace.note(now, format_args!("host {id} has {:?}", detours.get(UID)));
                    self.stored_detours = encode(&detours);
                    program.set_detours(detours.remove(UID));
                }
                Output::Votes(votes) => (agent.votes, agent.has_news) = (votes, true),
                Output::Report(report) => (agent.report, agent.has_news) = (report, true),
                Output::Attraction(attraction) => {
                    trace.note(now, format_args!("host {id} offers {:?}", attraction.routes));
                    (agent.attraction, must_announce) = (*attraction, true);
                }
            }
        }
        if must_announce {
            agent.announce(id, &self.view, self.setup.routing, clock);
        }
    }
}
