//! Keeps the tables of a session's negotiated families, and derives their UPDATEs and status from the assignment.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use rustbgpd_wire::{RouteRefreshMessage, UpdateMessage};
use sluice_plan::FlowRule;

use crate::channels::Assignment;
use crate::flow_table::FlowTable;
use crate::table::Table;
use crate::unsent::{Unsent, UnsentSummary};
use crate::wire::Family;
use crate::wire::open::Negotiated;
use crate::wire::update::{Path, end_of_rib};
use crate::{Peer, SessionStatus};

pub struct Announcements {
    local_address: IpAddr,
    negotiated: Negotiated,
    tables: Vec<Table>,
    flow_tables: Vec<FlowTable>,
    /// Rules that may have ended the previous session. Sending them again would make the VIPs flap.
    withheld: BTreeSet<FlowRule>,
    refresh_requests: BTreeSet<Family>,
    has_sent_end_of_rib: bool,
    upstream_failure: Option<String>,
}

impl Announcements {
    pub fn new(local_address: IpAddr, negotiated: Negotiated, withheld: BTreeSet<FlowRule>) -> Self {
        let (unicast, flow): (Vec<Family>, _) =
            negotiated.families.iter().partition(|family| family.is_unicast());
        Self {
            local_address,
            negotiated,
            tables: unicast.into_iter().map(Table::new).collect(),
            flow_tables: flow.into_iter().map(FlowTable::new).collect(),
            withheld,
            refresh_requests: BTreeSet::new(),
            has_sent_end_of_rib: false,
            upstream_failure: None,
        }
    }

    pub fn request_refresh(&mut self, request: &RouteRefreshMessage) {
        let codes = request.afi().zip(request.safi());
        if let Some(family) = self.negotiated.families.iter().find(|family| Some(family.codes()) == codes) {
            self.refresh_requests.insert(*family);
        }
    }

    pub fn needs_refresh(&self) -> bool {
        !self.refresh_requests.is_empty()
    }

    /// Returns the UPDATEs that the assignment needs, and records them as sent.
    ///
    /// Routes come before rules, because a router validates a rule against the route to its destination.
    pub fn update(&mut self, assignment: &Assignment) -> Vec<UpdateMessage> {
        let peer = &assignment.peer;
        let mut unsent = self.not_negotiated(peer);
        let external_asn = if peer.config.is_internal() { None } else { Some(peer.config.local_asn) };
        let path = |&next_hop: &IpAddr| Path {
            next_hop,
            external_asn,
            has_four_byte_asn: self.negotiated.has_four_byte_asn,
            attributes: peer.attributes.clone(),
        };

        let next_hops = [Some(&self.local_address), assignment.other_family.get(&self.local_address)];
        let mut updates = Vec::new();
        for table in &mut self.tables {
            if self.refresh_requests.remove(&table.family) {
                table.refresh();
            }
            let next_hop = next_hops.into_iter().flatten().find(|&&hop| Family::of(hop) == table.family);
            updates.extend(table.update(&peer.routes, &peer.blackholes, next_hop.map(path), &mut unsent));
        }

        self.withheld.retain(|rule| peer.flow_rules.contains(rule));
        for rule in &self.withheld {
            unsent.add_rule(rule, &Unsent::Withheld);
        }
        let rules = &peer.flow_rules - &self.withheld;
        for table in &mut self.flow_tables {
            if self.refresh_requests.remove(&table.family) {
                table.refresh();
            }
            let attributes = peer.flow_attributes.as_ref().unwrap_or(&peer.attributes).clone();
            let flow_path = Path { attributes, ..path(&self.local_address) };
            updates.extend(table.update(&rules, flow_path, &mut unsent));
        }

        if assignment.is_complete && !self.has_sent_end_of_rib {
            updates.extend(self.negotiated.families.iter().copied().map(end_of_rib));
            self.has_sent_end_of_rib = true;
        }
        self.upstream_failure = unsent.into_message();
        updates
    }

    fn not_negotiated(&self, peer: &Peer) -> UnsentSummary {
        let mut unsent = UnsentSummary::default();
        for family in Family::ALL.into_iter().filter(|family| !self.negotiated.families.contains(family)) {
            let reason = Unsent::NotNegotiated(family);
            for &host in peer.blackholes.keys().filter(|&&host| Family::of(host) == family) {
                unsent.add_blackhole(host, &reason);
            }
            for rule in peer.flow_rules.iter().filter(|rule| Family::of_rule(rule) == family) {
                unsent.add_rule(rule, &reason);
            }
        }
        unsent
    }

    pub fn report(&self, peer: &Peer, status: &mut SessionStatus) {
        let sent = self.tables.iter().flat_map(Table::hosts);
        status.routes = Arc::new(sent.filter(|host| peer.routes.contains_key(host)).collect());
        status.local_address = Some(self.local_address);
        status.announced = status.routes.len();
        status.announced_ipv6 = status.routes.iter().filter(|host| host.is_ipv6()).count();
        status.unannounced = peer.routes.len() - status.announced;
        status.has_flow_spec = !self.flow_tables.is_empty();
        status.flow_rules = self.flow_tables.iter().flat_map(|table| &table.rules).cloned().collect();
        status.blackholes = self.tables.iter().flat_map(Table::blackholes).collect();
        status.upstream_failure.clone_from(&self.upstream_failure);
    }

    pub fn sent_and_withheld_rules(&self) -> BTreeSet<FlowRule> {
        self.flow_tables.iter().flat_map(|table| &table.rules).chain(&self.withheld).cloned().collect()
    }

    pub fn withdraw_all(&mut self) -> Vec<UpdateMessage> {
        let rules = self.flow_tables.iter_mut().flat_map(FlowTable::withdraw_all);
        rules.chain(self.tables.iter_mut().flat_map(Table::withdraw_all)).collect()
    }
}
