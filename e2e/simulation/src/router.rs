//! Models the router: its ARP cache, or its ECMP routes with BFD and graceful restart.

use std::collections::BTreeMap;

use sluice_balance::attraction::Rank;
use sluice_election::{Mac, frames};

use crate::faults::Faults;
use crate::history::{Event, Routing, Setup};
use crate::host::Host;
use crate::network::{Clock, HostId, SECOND, Segment, Time, VIP};

pub const ROUTER_MAC: Mac = [2, 0, 0, 0, 1, 0];
const BFD_TIME: Time = 900;
const CONNECT_TIME: Time = SECOND;
const RESTART_TIME: Time = 120 * SECOND;
const ARP_LIFETIME: Time = 30 * SECOND;
/// During planned work, the router uses an entry until this many requests have gone unanswered, as Linux does. The histories of failures
/// have a router that drops it at once.
const ARP_PROBES: u32 = 3;

#[derive(Default)]
pub struct Router {
    /// The ARP entry of the VIP.
    neighbour: Option<HostId>,
    asked_at: Time,
    unanswered_requests: u32,
    sessions: BTreeMap<HostId, Session>,
    pub next_hops: Vec<HostId>,
}

#[derive(Default)]
struct Session {
    route: Option<Rank>,
    heard_at: Time,
    /// A session that has ended is established again at this time.
    connects_at: Time,
    is_restarting: bool,
    is_established: bool,
}

impl Router {
    /// Returns true if the next hops have changed.
    pub fn tick(&mut self, hosts: &[Host], faults: &Faults, clock: &Clock) -> bool {
        for host in hosts.iter().filter(|_| faults.setup.routing != Routing::Arp) {
            self.sessions.entry(host.id).or_default().follow(host, faults, clock.now + clock.skipped);
        }
        let best = self.sessions.values().filter_map(|session| session.route).min();
        let routed = self.sessions.iter().filter(|(_, session)| best.is_some() && session.route == best);
        let next_hops = routed.map(|(host, _)| *host).chain(self.neighbour);
        let has_changed = !next_hops.clone().eq(self.next_hops.iter().copied());
        if has_changed {
            self.next_hops = next_hops.collect();
        }
        has_changed
    }

    pub fn has_session(&self, host: HostId) -> bool {
        self.sessions.get(&host).is_some_and(|session| session.is_established)
    }

    /// Applies the last update of an exiting agent.
    pub fn lower_route(&mut self, host: HostId) {
        if let Some(Session { route: Some(rank), .. }) = self.sessions.get_mut(&host) {
            *rank = Rank::LastResort.max(*rank);
        }
    }

    /// Ends the session of an agent that exits on a cordoned node.
    pub fn end_session(&mut self, host: HostId, now: Time) {
        self.sessions.insert(host, Session { connects_at: now + CONNECT_TIME, ..Session::default() });
    }

    pub fn learn(&mut self, owner: HostId) {
        self.neighbour = Some(owner);
        self.unanswered_requests = 0;
    }

    /// Returns an ARP request for the VIP, if one is due. The entry ends unless a node answers.
    pub fn request(&mut self, setup: &Setup, now: Time) -> Option<Vec<u8>> {
        let is_confirmed = self.neighbour.is_some() && self.unanswered_requests == 0;
        let pause = if is_confirmed { ARP_LIFETIME } else { SECOND };
        if now < self.asked_at + pause {
            return None;
        }
        if !setup.is_planned || self.unanswered_requests >= ARP_PROBES {
            self.neighbour = None;
        }
        self.asked_at = now;
        self.unanswered_requests += 1;
        let mut frame = frames::probe(VIP, ROUTER_MAC);
        frame[28..32].copy_from_slice(&[10, 0, 1, 1]);
        Some(frame)
    }

    /// The hash is not resilient, so most flows move whenever the next hops change.
    pub fn next_hop(&self, segment: &Segment, faults: &Faults) -> Option<HostId> {
        let hash = segment.flow().fingerprint(100 + u64::from(faults.has(Event::Reroute))) >> 8;
        Some(self.next_hops[(hash as usize).checked_rem(self.next_hops.len())?])
    }
}

impl Session {
    fn follow(&mut self, host: &Host, faults: &Faults, now: Time) {
        match (&host.agent, faults.is_online(host.id)) {
            (Some(agent), true) if now >= self.connects_at => {
                self.heard_at = now;
                self.is_restarting = false;
                self.is_established = true;
                self.route =
                    agent.attraction.routes.as_ref().map_or(self.route, |routes| routes.get(&VIP).copied());
            }
            (Some(_), true) => {}
            (_, is_online) => {
                self.is_established &= !is_online && now < self.heard_at + BFD_TIME;
                self.is_restarting |= is_online && faults.setup.routing == Routing::BgpGraceful;
                if now >= self.heard_at + if self.is_restarting { RESTART_TIME } else { BFD_TIME } {
                    (self.route, self.connects_at) = (None, now + CONNECT_TIME);
                }
            }
        }
    }
}
