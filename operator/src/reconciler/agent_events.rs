//! Applies agent events to the parts of the reconciler that they concern.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_distribute::replicas::RelayedEvent;
use sluice_distribute::{AgentEvent, AgentEventKind};
use sluice_index::{Capabilities, Node};
use sluice_plan::Epoch;
use sluice_proto::v1::{Hello, NodeFacts, Report, Verdicts};

use super::Reconciler;
use super::agent_sessions::SessionId;
use crate::clock::monotonic_now;

/// Each method returns true if the plans may have to change.
impl Reconciler {
    pub(super) fn on_agent_event(&mut self, event: RelayedEvent) -> bool {
        match event {
            RelayedEvent::Agent { replica, event } => self.on_stream_event(replica, event),
            RelayedEvent::RelayEnded(replica) => {
                self.agents.disconnect_relay(replica, monotonic_now());
                self.forget_deleted_nodes()
            }
            RelayedEvent::Revoked(name) => {
                let node = self.agents.registry().nodes().get(&name);
                let is_live = node.is_some_and(|node| !node.is_unreachable(monotonic_now()));
                // A live node keeps running its plan, so backends must keep accepting its tunnel packets.
                if is_live { false } else { self.forget_node(&name) }
            }
        }
    }

    fn on_stream_event(&mut self, replica: u64, event: AgentEvent) -> bool {
        let name = event.node;
        let session = SessionId { replica, session: event.session };
        match event.kind {
            AgentEventKind::Connected(hello) => self.on_connected(&name, session, &hello),
            AgentEventKind::Disconnected => self.on_disconnected(&name, session),
            AgentEventKind::Ahead { epoch, hello } => self.on_ahead(&name, epoch, &hello),
            AgentEventKind::Verdicts(_) | AgentEventKind::Report(_)
                if !self.agents.is_current_session(&name, session) =>
            {
                false
            }
            AgentEventKind::Verdicts(verdicts) => self.on_verdicts(&name, &verdicts),
            AgentEventKind::Report(report) => self.on_report(&name, &report),
            AgentEventKind::Refused => self.on_refused(&name),
        }
    }

    fn on_connected(&mut self, name: &str, session: SessionId, hello: &Hello) -> bool {
        let cluster_id = &self.leadership.raft().identity().cluster_id;
        let is_newest = self.agents.connect(name, session, hello, cluster_id, &self.index);
        if !is_newest {
            return false;
        }
        let has_brought_objects = self.takeover.note_connected(name);
        let had_rejected_edits = self.plans.retry_rejected_edits(name);
        let has_node_changed = self.index.set_node(name, node(hello));
        let has_lost_policies = hello.enforced.as_ref().is_some_and(|plan| self.unloaded.note(name, plan));
        has_brought_objects || had_rejected_edits || has_node_changed || has_lost_policies
    }

    fn on_disconnected(&mut self, name: &str, session: SessionId) -> bool {
        self.agents.disconnect(name, session, monotonic_now());
        if self.agents.is_gone(name) { self.forget_node(name) } else { false }
    }

    fn on_ahead(&mut self, name: &str, epoch: Epoch, hello: &Hello) -> bool {
        // A lagging replica may send this event after another replica has accepted the agent.
        if self.agents.is_late(name, hello) || !self.agents.is_in_cluster(name) {
            return false;
        }
        let is_news = self.takeover.note_ahead(name, epoch, hello, &mut self.agents, monotonic_now());
        let has_node_changed = self.index.set_node(name, node(hello));
        has_node_changed || is_news
    }

    fn on_refused(&mut self, name: &str) -> bool {
        // The fix depends on whether the source is a cluster.
        if self.is_synced {
            self.agents.record_refusal(name);
        }
        false
    }

    fn on_verdicts(&mut self, name: &str, verdicts: &Verdicts) -> bool {
        self.agents.record_verdicts(name, verdicts, monotonic_now());
        // Until the first plan, the snapshot lacks the nodes' labels.
        if self.plans.has_planned() {
            self.agents.forget_removed_checks(name, self.plans.current());
        }
        self.plans.note_rejected_edit(name, self.agents.registry())
    }

    fn on_report(&mut self, name: &str, report: &Report) -> bool {
        let now = monotonic_now();
        let have_facts_changed = match &report.facts {
            Some(facts) => self.take_facts(name, facts),
            None => false,
        };
        let has_new_results = self.agents.record_report(name, report, now);
        // Recount only if the node's results changed, because thousands of nodes may reconnect with the same ones.
        have_facts_changed || (has_new_results && self.plans.have_backends_changed(self.agents.registry()))
    }

    /// Stores the node's addresses and networks. If its interfaces have changed, the node is offered its rejected edits again.
    fn take_facts(&mut self, name: &str, facts: &NodeFacts) -> bool {
        let Some(known) = self.index.state().nodes.get(name) else { return false };
        let node = Node {
            addresses: addresses(facts),
            subnets: subnets(facts),
            gateways_and_resolvers: gateways_and_resolvers(facts),
            ssh_ports: ssh_ports(facts),
            ..known.clone()
        };
        let nics = |facts: &NodeFacts| {
            Vec::from_iter(facts.nics.iter().map(|nic| (nic.name.clone(), nic.default_route)))
        };
        let has_other_nics =
            self.agents.registry().nodes().get(name).is_some_and(|node| nics(&node.facts) != nics(facts));

        let mut needs_plan = self.index.set_node(name, node);
        if has_other_nics {
            needs_plan |= self.plans.retry_rejected_edits(name);
        }
        needs_plan
    }

    /// Waits for the nodes that had an agent, even if the store that knew them is lost.
    pub(super) fn await_known_nodes(&mut self, names: &BTreeSet<String>) -> bool {
        let lost: Vec<&String> =
            names.iter().filter(|name| !self.index.state().nodes.contains_key(*name)).collect();
        for name in &lost {
            self.agents.await_reconnect(name);
            self.index.set_node(name, Node { is_placeholder: true, ..Node::default() });
        }
        self.forget_deleted_nodes();
        !lost.is_empty()
    }

    /// Forgets the nodes that were deleted from the cluster and whose agent is disconnected.
    pub(super) fn forget_deleted_nodes(&mut self) -> bool {
        let gone: Vec<String> =
            self.index.state().nodes.keys().filter(|name| self.agents.is_gone(name)).cloned().collect();
        for name in &gone {
            self.forget_node(name);
        }
        !gone.is_empty()
    }

    fn forget_node(&mut self, name: &str) -> bool {
        self.takeover.forget(name);
        self.unloaded.forget(name);
        self.agents.forget(name);
        self.index.remove_node(name)
    }
}

pub fn is_join(event: &RelayedEvent) -> bool {
    let RelayedEvent::Agent { event, .. } = event else { return false };
    matches!(event.kind, AgentEventKind::Connected(_) | AgentEventKind::Ahead { .. })
}

fn node(hello: &Hello) -> Node {
    Node {
        labels: hello.labels.clone().into_iter().collect(),
        addresses: hello.facts.as_ref().map_or_default(addresses),
        subnets: hello.facts.as_ref().map_or_default(subnets),
        gateways_and_resolvers: hello.facts.as_ref().map_or_default(gateways_and_resolvers),
        ssh_ports: hello.facts.as_ref().map_or_default(ssh_ports),
        capabilities: capabilities(hello),
        without_kubernetes: hello
            .capabilities
            .as_ref()
            .is_some_and(|capabilities| capabilities.without_kubernetes),
        is_placeholder: false,
    }
}

fn capabilities(hello: &Hello) -> Capabilities {
    let Some(reported) = &hello.capabilities else { return Capabilities::default() };
    // An agent reports 0 if it has no limit.
    let bound = |number: u64| if number == 0 { u64::MAX } else { number };
    Capabilities {
        tcx: reported.tcx,
        entries: bound(reported.entries.into()),
        set_prefixes: bound(reported.set_prefixes),
    }
}

fn addresses(facts: &NodeFacts) -> BTreeSet<IpAddr> {
    facts.addresses.iter().filter_map(|address| address.parse().ok()).collect()
}

fn subnets(facts: &NodeFacts) -> BTreeSet<IpNet> {
    facts.subnets.iter().filter_map(|subnet| subnet.parse().ok()).collect()
}

fn gateways_and_resolvers(facts: &NodeFacts) -> BTreeSet<IpAddr> {
    facts.gateways.iter().chain(&facts.resolvers).filter_map(|address| address.parse().ok()).collect()
}

fn ssh_ports(facts: &NodeFacts) -> BTreeSet<u16> {
    let ports = facts.ssh_ports.iter().filter_map(|port| u16::try_from(*port).ok());
    ports.filter(|port| *port != 0).take(sluice_plan::Failsafe::MAX_PORTS).collect()
}
