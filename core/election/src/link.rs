//! Runs the elections on one interface, and exchanges heartbeats with the other nodes there.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::election::{Candidacy, Context, Election};
use crate::frames::heartbeat::{EVERY_NODE, Heartbeat, MAX_NAMED_NODES};
use crate::frames::{self, Message, Request};
use crate::own_claims::OwnClaims;
use crate::peers::{Peers, SILENCE, STARTUP};
use crate::spread::{self, SPREAD_INTERVAL};
use crate::tenure::Task;
use crate::{Conflict, Epoch, Mac, Outcome};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Limits the rate at which peers can cause extra heartbeats.
const MIN_HEARTBEAT_GAP: Duration = Duration::from_millis(100);
/// Limits bursts of claims, which could overflow the peers' socket buffers.
const HEARTBEATS_PER_POLL: usize = 8;
/// The interval between runs of the elections while nothing happens.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// An unused link sends heartbeats for this long, so that the peers learn that its claims have ended.
const LINGER: Duration = Duration::from_secs(2);
/// The shortest startup. Peers keep the claims that this node made before a restart until the startup ends.
const MIN_STARTUP: Duration = Duration::from_secs(1);
/// Leaves at least half of the ARP rate to probes and broadcasts.
const MIN_CHECK_GAP: Duration = Duration::from_millis(200);

/// The configuration of a link.
#[derive(Default)]
pub struct Settings {
    pub epoch: Epoch,
    pub revision: u32,
    /// An address for which the kernel answers.
    pub address: Option<IpAddr>,
    pub vips: BTreeMap<IpAddr, Candidacy>,
}

/// A frame that an owner wants to send. The smallest value is the most urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Job {
    /// False for the probes and broadcasts of a VIP that is in demand.
    can_wait: bool,
    pub task: Task,
    asked_at: Reverse<Option<Instant>>,
    due: Instant,
    vip: IpAddr,
}

pub struct Link {
    mac: Mac,
    epoch: Epoch,
    revision: u32,
    address: Option<IpAddr>,
    elections: BTreeMap<IpAddr, Election>,
    own_claims: OwnClaims,
    peers: Peers,
    /// `None` after the startup.
    starting_since: Option<Instant>,
    unused_since: Option<Instant>,
    heartbeat_at: Option<Instant>,
    is_heartbeat_urgent: bool,
    /// Silent peers whose kernel has answered since the last heartbeat.
    alive: Vec<Mac>,
    /// Until this time, the peers keep the claims of a node without an agent, from which this node has never heard.
    unknown_claims_until: Instant,
    next_check: Instant,
    next_spread: Instant,
    elected_at: Option<Instant>,
    /// The next poll must run the elections.
    has_work: bool,
}

impl Link {
    pub fn new(mac: Mac, now: Instant) -> Link {
        Link {
            mac,
            epoch: Epoch::default(),
            revision: 0,
            address: None,
            elections: BTreeMap::new(),
            own_claims: OwnClaims::default(),
            peers: Peers::default(),
            starting_since: Some(now),
            unused_since: None,
            heartbeat_at: None,
            is_heartbeat_urgent: false,
            alive: Vec::new(),
            unknown_claims_until: now,
            next_check: now,
            next_spread: now,
            elected_at: None,
            has_work: true,
        }
    }

    pub fn mac(&self) -> Mac {
        self.mac
    }

    pub fn update(&mut self, Settings { epoch, revision, address, vips }: Settings, now: Instant) {
        let is_unused = address.is_none() && vips.is_empty();
        if is_unused {
            self.unused_since.get_or_insert(now);
        } else {
            self.unused_since = None;
        }
        self.epoch = epoch;
        self.revision = revision;
        self.address = address;
        self.has_work = true;
        for (vip, _) in self.elections.extract_if(.., |vip, _| !vips.contains_key(vip)) {
            self.own_claims.set(vip, None);
        }
        for (vip, candidacy) in vips {
            let election = self.elections.entry(vip).or_insert_with(|| Election::new(vip, candidacy, now));
            election.set_candidacy(candidacy, now);
        }
    }

    pub fn is_finished(&self, now: Instant) -> bool {
        self.unused_since.is_some_and(|since| now >= since + LINGER)
    }

    /// Handles a message, and returns the reply to it.
    pub fn receive(&mut self, message: &Message, now: Instant) -> Option<Vec<u8>> {
        match *message {
            Message::Heartbeat { ref heartbeat, sender } => self.on_heartbeat(heartbeat, sender, now),
            Message::Advertisement { address, sender } => {
                let answers_check = self.peers.on_advertisement(sender, address, now);
                if answers_check && self.alive.len() < MAX_NAMED_NODES {
                    self.alive.push(sender);
                }
                self.on_use(address, sender, now);
            }
            Message::Request(request) => return self.on_request(&request, now),
        }
        None
    }

    fn on_heartbeat(&mut self, heartbeat: &Heartbeat, sender: Mac, now: Instant) {
        if heartbeat.resend.iter().any(|node| [self.mac, EVERY_NODE].contains(node)) {
            self.own_claims.request_resend();
        }
        if self.peers.is_empty() {
            for election in self.elections.values_mut() {
                election.on_first_peer(now);
            }
        }
        if heartbeat.alive.iter().any(|node| *node != self.mac && !self.peers.is_sluice_node(*node)) {
            self.unknown_claims_until = now + SILENCE;
        }
        let effects = self.peers.on_heartbeat(sender, heartbeat, now);
        self.has_work |= effects.affects_elections;
        self.is_heartbeat_urgent |= effects.needs_response;
    }

    /// Handles a frame in which `sender` uses the address as its own.
    fn on_use(&mut self, address: IpAddr, sender: Mac, now: Instant) {
        if let Some(election) = self.elections.get_mut(&address) {
            self.has_work |= election.on_use(sender, &self.peers, now);
        }
    }

    fn on_request(&mut self, request: &Request, now: Instant) -> Option<Vec<u8>> {
        self.on_use(request.sender_address, request.sender, now);
        let election = self.elections.get_mut(&request.target)?;
        let is_probe = request.sender_address.is_unspecified();
        if !is_probe {
            self.has_work |= election.on_request(now);
        } else if self.peers.is_sluice_node(request.sender) {
            // Heartbeats settle a peer's claim. Answers to its probes would only add ARP frames.
            return None;
        }
        match election.tenure_mut() {
            Some(tenure) => tenure.on_request(now).then(|| frames::reply(request, self.mac)),
            None => {
                let owner = self.peers.owner_without_agent(request.target, self.mac, now)?;
                Some(frames::reply_for(request, owner, self.mac))
            }
        }
    }

    /// Advances the timers, and returns the heartbeats that are due.
    pub fn poll(&mut self, now: Instant, unix_time: u32) -> Vec<Vec<u8>> {
        self.has_work |= self.peers.expire(now);
        if self.has_work || self.elected_at.is_none_or(|elected_at| now >= elected_at + IDLE_INTERVAL) {
            self.run_elections(now, unix_time);
        }
        self.end_startup(now);
        let mut due: Vec<Heartbeat> =
            std::iter::from_fn(|| self.own_claims.next_entries(now)).take(HEARTBEATS_PER_POLL).collect();
        due.extend(self.take_periodic_heartbeat(now));
        due.into_iter().map(|heartbeat| self.frame_of(heartbeat)).collect()
    }

    /// Returns the heartbeat without entries, if it is due.
    fn take_periodic_heartbeat(&mut self, now: Instant) -> Option<Heartbeat> {
        let is_urgent = self.is_heartbeat_urgent || !self.alive.is_empty();
        let gap = if is_urgent { MIN_HEARTBEAT_GAP } else { HEARTBEAT_INTERVAL };
        if self.heartbeat_at.is_some_and(|sent_at| now < sent_at + gap) {
            return None;
        }
        self.heartbeat_at = Some(now);
        self.is_heartbeat_urgent = false;
        Some(Heartbeat {
            resend: self.peers.incomplete(),
            alive: std::mem::take(&mut self.alive),
            ..self.own_claims.summary()
        })
    }

    /// Adds the link's own fields to a heartbeat, and encodes it.
    fn frame_of(&self, heartbeat: Heartbeat) -> Vec<u8> {
        let heartbeat = Heartbeat {
            is_starting: self.starting_since.is_some(),
            epoch: self.epoch,
            address: self.address,
            revision: self.revision,
            ..heartbeat
        };
        heartbeat.frame(self.mac)
    }

    /// Returns the time before which a poll does nothing, unless a frame or an update arrives. It may be in the past.
    pub fn idle_until(&self, now: Instant) -> Instant {
        let is_busy = self.has_work
            || self.is_heartbeat_urgent
            || !self.alive.is_empty()
            || self.starting_since.is_some()
            || self.unused_since.is_some()
            || self.own_claims.has_entries_to_send();
        let (Some(heartbeat_at), Some(elected_at)) = (self.heartbeat_at, self.elected_at) else { return now };
        if is_busy {
            return now;
        }
        let own_timer = (heartbeat_at + HEARTBEAT_INTERVAL).min(elected_at + IDLE_INTERVAL);
        self.peers.first_overdue_at().map_or(own_timer, |overdue_at| overdue_at.min(own_timer))
    }

    /// Ends the startup once every VIP has an owner, and then withdraws the earlier claims that this agent has not renewed.
    fn end_startup(&mut self, now: Instant) {
        let Some(since) = self.starting_since else { return };
        let is_over = now >= since + STARTUP
            || (now >= since + MIN_STARTUP && !self.elections.values().any(Election::is_vacant));
        if is_over {
            self.starting_since = None;
            self.own_claims.request_resend();
        }
    }

    fn run_elections(&mut self, now: Instant, unix_time: u32) {
        let peers = &self.peers;
        let has_all_claims = peers.incomplete().is_empty();
        let context = Context {
            mac: self.mac,
            epoch: self.epoch,
            peers,
            has_all_claims,
            unknown_claims_until: self.unknown_claims_until,
            now,
            unix_time,
        };
        self.elected_at = Some(now);
        self.has_work = false;
        if now >= self.next_spread {
            self.next_spread = now + SPREAD_INTERVAL;
            spread::take_one(&mut self.elections, &context);
        }
        for (vip, election) in &mut self.elections {
            self.own_claims.set(*vip, election.poll(&context));
            self.has_work |= election.has_work_by(now + IDLE_INTERVAL);
        }
    }

    pub fn ran_elections_at(&self, now: Instant) -> bool {
        self.elected_at == Some(now)
    }

    /// Returns a liveness check of this family for a silent owner, if one is due.
    pub fn take_liveness_check(&mut self, is_ipv4: bool, now: Instant) -> Option<Vec<u8>> {
        if now < self.next_check {
            return None;
        }
        let (node, address) = self.peers.start_check(self.mac, is_ipv4, now)?;
        self.next_check = now + MIN_CHECK_GAP;
        Some(frames::liveness_check(node, address, self.mac))
    }

    /// Returns the most urgent job of this family. An idle link looks for jobs only when it runs its elections.
    pub fn next_job(&self, is_ipv4: bool, now: Instant) -> Option<Job> {
        if !self.ran_elections_at(now) {
            return None;
        }
        let job = |(vip, election): (&IpAddr, &Election)| {
            let (task, due) = election.tenure()?.task(now)?;
            let is_urgent_task = task < Task::Recheck;
            let asked_at = if is_urgent_task { election.demand(now) } else { None };
            Some(Job { can_wait: asked_at.is_none(), task, asked_at: Reverse(asked_at), due, vip: *vip })
        };
        self.elections.iter().filter(|(vip, _)| vip.is_ipv4() == is_ipv4).filter_map(job).min()
    }

    /// Returns the job's frame, and records it as sent.
    pub fn perform(&mut self, job: &Job, now: Instant) -> Option<Vec<u8>> {
        self.elections.get_mut(&job.vip)?.tenure_mut()?.on_sent(now);
        Some(match job.task {
            Task::Probe | Task::Recheck => frames::probe(job.vip, self.mac),
            Task::FirstBroadcast | Task::RepeatedBroadcast | Task::Refresh => {
                frames::broadcast(job.vip, self.mac)
            }
        })
    }

    /// Adds this link's announced VIPs and conflicts to the outcome.
    pub fn add_to(&self, outcome: &mut Outcome) {
        let Some(now) = self.elected_at else { return };
        let announces_with_bgp = self.revision != 0;
        outcome.is_behind |= announces_with_bgp && self.peers.has_newer_plan(self.epoch, self.revision);
        for (vip, election) in &self.elections {
            let Some(tenure) = election.tenure() else { continue };
            if tenure.answers(now) {
                outcome.announced.insert(*vip);
            }
            if let Some(holder) = tenure.holder() {
                outcome.conflicts.insert(*vip, Conflict::Host(holder));
            }
        }
    }
}
