//! Applies agent events to the index and the node registry.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_distribute::replicas::RelayedEvent;
use sluice_distribute::{AgentEvent, AgentEventKind};
use sluice_index::{Capabilities, Node, Snapshot};
use sluice_plan::{Schema, Sections};
use sluice_proto::v1::{self, Hello, NodeFacts};
use sluice_raft::State;
use sluice_status::JOINING_MS;

use super::Reconciler;
use super::index_store::INDEX;
use crate::clock::{self, monotonic_ms};
use crate::fleet_status::backend_health::{self, HealthVotes};
use crate::fleet_status::service_reports::ServiceReports;
use crate::planner::BackendStates;
use crate::reconciler::agent_sessions::SessionId;

impl Reconciler {
    /// Forgets the nodes that were deleted from the cluster and whose agent is disconnected. Returns true if there were any.
    pub fn forget_deleted_nodes(&mut self) -> bool {
        let Some(nodes) = &self.existing else { return false };
        let absent = self.index.state().nodes.keys().filter(|name| !nodes.contains(*name));
        let absent: Vec<String> = absent.cloned().collect();
        // `any` would stop after the first node.
        absent.iter().filter(|name| self.forget_if_deleted(name)).count() > 0
    }

    fn exists(&self, name: &str) -> bool {
        self.existing.as_ref().is_none_or(|nodes| nodes.contains(name))
    }

    fn forget_if_deleted(&mut self, name: &str) -> bool {
        !self.exists(name) && !self.is_connected(name) && self.forget(name)
    }

    fn forget(&mut self, name: &str) -> bool {
        self.ahead.remove(name);
        self.registry.forget(name);
        self.index.remove_node(name)
    }

    fn is_connected(&self, name: &str) -> bool {
        self.registry.nodes().get(name).is_some_and(|node| node.connected)
    }

    /// Waits for the nodes that had an agent, even if the store that knew them is lost. Returns true if the index lacked any.
    pub fn await_known_nodes(&mut self, names: &BTreeSet<String>) -> bool {
        let lost = names.iter().filter(|name| !self.index.state().nodes.contains_key(*name));
        let lost: Vec<String> = lost.cloned().collect();
        for name in &lost {
            self.registry.await_reconnect(name, self.leaderless_for, monotonic_ms());
            self.index.set_node(name, Node { is_placeholder: true, ..Node::default() });
        }
        self.forget_deleted_nodes();
        !lost.is_empty()
    }

    /// Whether all nodes will get this store's plans in place of a lost store's: it was recovered and has no plan yet, or most
    /// nodes wait for `recover`.
    pub fn follows_lost_store(&self, committed: &State) -> bool {
        let is_recovered = committed.epoch.incarnation > State::default().epoch.incarnation;
        let is_first = !committed.blobs.contains_key(INDEX);
        let needs_recover = self.exclusivity.is_none() && self.most_nodes_are_ahead();
        needs_recover || (is_recovered && is_first)
    }

    /// A single node that is ahead may come from another fleet, so it proves nothing about the others.
    pub(super) fn most_nodes_are_ahead(&self) -> bool {
        self.ahead.len() > self.following()
    }

    /// Counts the nodes that are not ahead of this store. Stored nodes count even if they have not reconnected yet.
    fn following(&self) -> usize {
        if self.known_nodes.is_stored() {
            self.registry.nodes().values().filter(|node| node.ahead.is_none()).count()
        } else {
            self.sessions.open() as usize
        }
    }

    /// Ends the joining period of a node that has been in the cluster long enough to have an agent.
    fn note_overdue(&mut self, name: &str) {
        if self.index.due_since(name).is_some_and(|since| since + JOINING_MS <= clock::now()) {
            self.registry.overdue(name);
        }
    }

    /// Call it once the cluster's nodes are known, to cover the agents that connected earlier.
    pub fn note_all_overdue(&mut self) {
        let names: Vec<String> = self.registry.nodes().keys().cloned().collect();
        names.iter().for_each(|name| self.note_overdue(name));
    }

    /// True if the plans may have to change.
    pub fn on_agent_event(&mut self, heard: RelayedEvent) -> bool {
        match heard {
            RelayedEvent::Agent { replica, event } => self.apply_agent_event(replica, event),
            RelayedEvent::RelayEnded(replica) => {
                let now = monotonic_ms();
                for name in self.sessions.relay_ended(replica) {
                    self.registry.disconnected(&name, now);
                }
                self.forget_deleted_nodes()
            }
            // A live node keeps running its plan, so backends must keep accepting its tunnel packets.
            RelayedEvent::Revoked(name) => {
                let is_live =
                    self.registry.nodes().get(&name).is_some_and(|node| !node.is_unreachable(monotonic_ms()));
                !is_live && self.forget(&name)
            }
        }
    }

    fn apply_agent_event(&mut self, replica: u64, event: AgentEvent) -> bool {
        let name = event.node;
        let now = monotonic_ms();
        let at = SessionId { replica, session: event.session };
        match event.kind {
            AgentEventKind::Connected(hello) => {
                if !self.sessions.opened(&name, at, &hello) {
                    return false;
                }
                self.ahead.remove(&name);
                let cluster_id = &self.leadership.raft().identity().cluster_id;
                if !hello.cluster_id.is_empty() && hello.cluster_id != *cluster_id {
                    self.known_nodes.saw_foreign_node();
                }
                self.registry.connected(&name, &hello, now);
                self.note_overdue(&name);
                self.rejected_edits.forget(&name) | self.index.set_node(&name, node(&hello))
            }
            AgentEventKind::Disconnected => {
                // A restarted agent may be back before its old stream is seen to end.
                if self.sessions.closed(&name, at) {
                    self.registry.disconnected(&name, now);
                }
                self.forget_if_deleted(&name)
            }
            // A lagging replica may send this event after another replica has accepted the agent.
            AgentEventKind::Ahead { hello, .. }
                if self.sessions.is_late(&name, &hello) || !self.exists(&name) =>
            {
                false
            }
            AgentEventKind::Ahead { epoch, hello } => {
                let is_news = self.note_ahead(&name, epoch, &hello, now);
                // A replica of the previous release does not relay the node's details.
                let is_placeholder = hello.node.is_empty();
                let known = is_placeholder && self.index.state().nodes.contains_key(&name);
                let moved = !known && self.index.set_node(&name, Node { is_placeholder, ..node(&hello) });
                moved || is_news
            }
            AgentEventKind::Verdicts(_) | AgentEventKind::Report(_) if !self.sessions.counts(&name, at) => {
                false
            }
            AgentEventKind::Verdicts(verdicts) => {
                self.registry.verdicts(&name, &verdicts, now);
                // Until the first plan, the snapshot lacks the nodes' labels.
                if self.has_planned {
                    backend_health::forget_removed_checks(&mut self.registry, &self.fleet_plan, &name);
                }
                let node = self.registry.nodes().get(&name);
                node.is_some_and(|node| self.rejected_edits.note(&name, node, &self.fleet_plan))
            }
            AgentEventKind::Report(report) => {
                let moved = report.facts.as_ref().is_some_and(|facts| self.take_facts(&name, facts));
                let judges_anew = self.registry.report(&name, &report, now);
                // Recount only if the node's results changed, because thousands of nodes may reconnect with the same ones.
                moved || (judges_anew && self.backend_states(&self.fleet_plan.snapshot) != self.backends)
            }
        }
    }

    /// Evaluates the nodes' reports about the backends in `snapshot`.
    pub(super) fn backend_states(&self, snapshot: &Snapshot) -> BackendStates {
        let votes = HealthVotes::count(snapshot, &self.fleet_plan.rings, &self.registry, monotonic_ms());
        let reports = ServiceReports::of(
            snapshot,
            &self.fleet_plan.rings,
            &self.registry,
            &self.pod_losses,
            monotonic_ms(),
        );
        let services = reports.backends(&votes);
        BackendStates { unhealthy: votes.unhealthy, services }
    }

    /// Compares the facts with the node's previous ones. Returns true if the plans may have to change.
    fn take_facts(&mut self, name: &str, facts: &NodeFacts) -> bool {
        let Some(known) = self.index.state().nodes.get(name) else { return false };
        let node = Node { addresses: addresses(facts), subnets: subnets(facts), ..known.clone() };
        let nics = |facts: &NodeFacts| {
            Vec::from_iter(facts.nics.iter().map(|nic| (nic.name.clone(), nic.default_route)))
        };
        let has_other_nics =
            self.registry.nodes().get(name).is_some_and(|node| nics(&node.facts) != nics(facts));
        self.index.set_node(name, node) | (has_other_nics && self.rejected_edits.forget(name))
    }
}

pub fn is_join(heard: &RelayedEvent) -> bool {
    let RelayedEvent::Agent { event, .. } = heard else { return false };
    matches!(event.kind, AgentEventKind::Connected(_) | AgentEventKind::Ahead { .. })
}

fn node(hello: &Hello) -> Node {
    Node {
        labels: hello.labels.clone().into_iter().collect(),
        addresses: hello.facts.as_ref().map(addresses).unwrap_or_default(),
        subnets: hello.facts.as_ref().map(subnets).unwrap_or_default(),
        capabilities: capabilities(hello),
        without_kubernetes: hello.capabilities.as_ref().is_some_and(|found| found.without_kubernetes),
        is_placeholder: false,
    }
}

fn capabilities(hello: &Hello) -> Capabilities {
    let bound = |number: u64| if number == 0 { u64::MAX } else { number };
    // An agent that supports none of this release's schemas gets no plan.
    let schema = Schema::newest_of(&hello.plan_schemas).unwrap_or_default();
    let sections = Sections::from_ids(&hello.plan_sections);
    let Some(v1::Capabilities {
        kernel: _,
        tcx,
        entries,
        set_prefixes,
        successors: _,
        sampling: _,
        capture: _,
        without_kubernetes: _,
        timetables: _,
        exchanges: _,
        traffic_check: _,
        without_ethernet: _,
    }) = hello.capabilities
    else {
        return Capabilities { schema, sections, ..Capabilities::default() };
    };
    Capabilities { tcx, entries: bound(entries.into()), set_prefixes: bound(set_prefixes), schema, sections }
}

fn addresses(facts: &NodeFacts) -> BTreeSet<IpAddr> {
    facts.addresses.iter().filter_map(|address| address.parse().ok()).collect()
}

fn subnets(facts: &NodeFacts) -> BTreeSet<IpNet> {
    facts.subnets.iter().filter_map(|subnet| subnet.parse().ok()).collect()
}
