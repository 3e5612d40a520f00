//! Limits the open TCP connections of each source. `docs/design/capacities.md` explains it.
//!
//! The kernel knows the connections, but listing them is slow. The guard therefore takes a census only when SYNs suggest an excess.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use sluice_plan::Standby;

use super::armed::MAX_LISTED;
use super::knowledge::Knowledge;
use super::limit::source_of;
use super::limits::MAX_LIMITS;
use super::node::{Connection, Node, NodeSample};
use super::proposal::Proposal;
use super::rule::Rule;
use super::traffic::Traffic;
use crate::detect::Rate;
use crate::tuning::TUNING;

/// The shortest time between two censuses, and the further time for each thousand connections. That bounds their CPU time.
const MIN_INTERVAL_MS: i64 = 100;
const MS_PER_THOUSAND: i64 = 50;
/// A source at its limit is counted again after this time, which is shorter than its wait for the next SYN.
const RECOUNT_MS: i64 = 500;
/// Sampling may have missed SYNs, so a census follows any SYN within this time.
const MAX_INTERVAL_MS: i64 = 10_000;
const MAX_SOURCES: usize = 16_384;
const KEPT_SYNS: usize = 32;

#[derive(Default)]
pub(super) struct Connections {
    services: BTreeMap<SocketAddr, Service>,
    /// The connections of the last census at those services.
    counted: HashSet<Connection>,
    counted_at: i64,
    /// No census is taken before this time.
    not_before: i64,
    /// The time at which the next census is due.
    due_at: Option<i64>,
}

#[derive(Default)]
struct Service {
    /// The connections of each source at the last census, and its SYNs since then.
    estimates: HashMap<IpNet, u32>,
    syns: VecDeque<NodeSample>,
    used_at: i64,
}

/// The result of a census for one service.
pub(super) struct Verdict {
    pub proposal: Proposal,
    /// The first address of each source that is at its limit.
    pub full: BTreeSet<IpAddr>,
    /// The connections beyond the limit. They have opened before the rule applied.
    pub excess: Vec<Connection>,
}

impl Connections {
    /// Takes a SYN that has passed.
    pub fn add(&mut self, syn: &NodeSample, settings: &Standby, now: i64) {
        let Some(port) = syn.packet.destination_port() else { return };
        let server = SocketAddr::new(syn.packet.destination(), port);
        let Some(limit) = limit_at(server, settings) else { return };
        let is_new = !self.services.contains_key(&server);
        if is_new && self.services.len() >= MAX_LIMITS {
            return;
        }
        let service = self.services.entry(server).or_default();
        service.used_at = now;
        service.syns.push_back(syn.clone());
        service.syns.drain(..service.syns.len().saturating_sub(KEPT_SYNS));

        let is_crowded = service.estimates.len() >= MAX_SOURCES;
        let may_be_full = !is_crowded && {
            let estimate = service.estimates.entry(source_of(syn.packet.source())).or_default();
            *estimate = estimate.saturating_add(syn.rate);
            *estimate >= limit
        };
        // The sources of a new service may have opened their connections before it had a limit.
        let due_at = if is_new || may_be_full { now } else { self.counted_at + MAX_INTERVAL_MS };
        self.due_at = Some(self.due_at.map_or(due_at, |earlier| earlier.min(due_at)));
    }

    /// Takes a census if one is due, and returns a verdict for each service.
    pub fn tick(&mut self, knowledge: &Knowledge, node: &dyn Node, now: i64) -> Vec<Verdict> {
        if now < self.not_before || self.due_at.take_if(|due_at| *due_at <= now).is_none() {
            return Vec::new();
        }
        let open = node.open_connections();
        self.counted_at = now;
        self.not_before = now + MIN_INTERVAL_MS + MS_PER_THOUSAND * open.len() as i64 / 1_000;

        let mut by_service = BTreeMap::<SocketAddr, HashMap<IpNet, Vec<Connection>>>::new();
        for connection in open.into_iter().filter(|connection| self.services.contains_key(&connection.server))
        {
            let of_service = by_service.entry(connection.server).or_default();
            of_service.entry(source_of(connection.client.ip())).or_default().push(connection);
        }
        let earlier = std::mem::take(&mut self.counted);
        self.counted = by_service.values().flat_map(HashMap::values).flatten().copied().collect();

        let mut verdicts = Vec::new();
        for (server, service) in &mut self.services {
            let mut sources = by_service.remove(server).unwrap_or_default();
            service.estimates = sources.iter().map(|(source, open)| (*source, open.len() as u32)).collect();
            let limit = limit_at(*server, &knowledge.settings).map_or(usize::MAX, |limit| limit as usize);
            sources.retain(|_, open| {
                open.len() >= limit && !knowledge.is_never_dropped(open[0].client.ip(), node)
            });
            if !sources.is_empty() {
                service.used_at = now;
                self.due_at = Some(now + RECOUNT_MS);
            }

            let mut excess = Vec::new();
            for open in sources.values_mut() {
                // The older connections stay.
                open.sort_by_key(|connection| !earlier.contains(connection));
                excess.extend_from_slice(&open[limit..]);
            }
            let full = sources.keys().map(IpNet::addr).take(MAX_LISTED).collect();
            verdicts.push(Verdict { proposal: service.proposal(*server, &full, now), full, excess });
        }
        self.services.retain(|_, service| now - service.used_at < TUNING.baseline_ms);
        verdicts
    }
}

impl Service {
    fn proposal(&self, server: SocketAddr, full: &BTreeSet<IpAddr>, now: i64) -> Proposal {
        let rule = Rule { target: server.ip().into(), traffic: Traffic::Connections { port: server.port() } };
        let samples = self.syns.iter().filter(|syn| full.contains(&source_of(syn.packet.source()).addr()));
        Proposal { rule, samples: samples.cloned().collect(), began: now, rate: Rate::default() }
    }
}

/// Returns the lowest limit among those for the fewest ports that cover the service.
pub(super) fn limit_at(server: SocketAddr, settings: &Standby) -> Option<u32> {
    let covering = settings.connection_limits.iter();
    let covering =
        covering.filter(|limit| limit.target.contains(&server.ip()) && limit.ports.contains(&server.port()));
    covering.min_by_key(|limit| (limit.ports.len(), limit.per_source)).map(|limit| limit.per_source)
}
