//! Runs the links of all interfaces, and chooses the ARP and NDP frames that the rate limit allows.

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::election::Candidacy;
use crate::frames::{self, Message};
use crate::link::{Link, Settings};
use crate::pacer::{ARP_GAP, NDP_GAP, Pacer};
use crate::tenure::Task;
use crate::{Announcements, Binding, Conflict, Epoch, Mac, Outcome};

/// The delays of the broadcasts for a new backend address.
const BACKEND_BROADCASTS: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(250), Duration::from_secs(1)];

/// The number of frames of each family in one poll, if bursts are allowed.
const BURST_FRAMES: usize = 25;

pub struct Announcer {
    /// By interface index.
    links: BTreeMap<u32, Link>,
    /// All links share the limits, because several VLANs can use one switch port.
    arp: Pacer,
    ndp: Pacer,
    allows_bursts: bool,
    was_cut_off: bool,
    reserved: BTreeSet<IpAddr>,
    backends: BTreeSet<Binding>,
    backend_broadcasts: BTreeSet<(Instant, Binding)>,
}

impl Default for Announcer {
    fn default() -> Announcer {
        Announcer {
            links: BTreeMap::new(),
            arp: Pacer::new(ARP_GAP),
            ndp: Pacer::new(NDP_GAP),
            allows_bursts: false,
            was_cut_off: false,
            reserved: BTreeSet::new(),
            backends: BTreeSet::new(),
            backend_broadcasts: BTreeSet::new(),
        }
    }
}

impl Announcer {
    pub fn update(&mut self, wanted: &Announcements, now: Instant) {
        let mut settings = link_settings(wanted);
        // An operator that was cut off with this node has the later epoch, and the less informed plan.
        let epoch = if wanted.was_cut_off { Epoch::default() } else { wanted.epoch };
        for &(ifindex, mac) in settings.keys() {
            if self.links.get(&ifindex).is_none_or(|link| link.mac() != mac) {
                self.links.insert(ifindex, Link::new(mac, now));
            }
        }
        for (ifindex, link) in &mut self.links {
            let settings = settings.remove(&(*ifindex, link.mac())).unwrap_or_default();
            link.update(Settings { epoch, revision: wanted.plan_revision, ..settings }, now);
        }
        self.allows_bursts = wanted.allows_bursts;
        self.was_cut_off = wanted.was_cut_off;
        self.reserved.clone_from(&wanted.reserved);
        self.backend_broadcasts.retain(|(_, backend)| wanted.backends.contains(backend));
        for gained in wanted.backends.difference(&self.backends) {
            self.backend_broadcasts.extend(BACKEND_BROADCASTS.map(|delay| (now + delay, *gained)));
        }
        self.backends.clone_from(&wanted.backends);
    }

    /// Handles a received frame and returns the reply to it.
    pub fn receive(&mut self, ifindex: u32, frame: &[u8], now: Instant) -> Option<Vec<u8>> {
        let message = frames::parse(frame)?;
        let link = self.links.get_mut(&ifindex)?;
        // The frame is one of this node's own.
        if message.sender() == link.mac() {
            return None;
        }
        let reply = link.receive(&message, now)?;
        if let Message::Request(request) = message {
            self.pacer(request.target.is_ipv4()).on_reply();
        }
        Some(reply)
    }

    /// Returns the frames that are due, each with the index of its interface. `unix_time` is in seconds.
    pub fn poll(&mut self, now: Instant, unix_time: u32) -> Vec<(u32, Vec<u8>)> {
        self.links.retain(|_, link| !link.is_finished(now));
        let mut due = Vec::new();
        for (ifindex, link) in &mut self.links {
            due.extend(link.poll(now, unix_time).into_iter().map(|frame| (*ifindex, frame)));
        }
        for is_ipv4 in [true, false] {
            for _ in 0..self.frame_budget(is_ipv4, now) {
                let Some(frame) = self.take_most_urgent_frame(is_ipv4, now) else { break };
                self.pacer(is_ipv4).on_sent(now);
                due.push(frame);
            }
        }
        due
    }

    /// Returns the number of ARP or NDP frames that one poll may send.
    fn frame_budget(&mut self, is_ipv4: bool, now: Instant) -> usize {
        if self.allows_bursts {
            BURST_FRAMES
        } else if self.pacer(is_ipv4).allows(now) {
            1
        } else {
            0
        }
    }

    /// Returns the next frame with its interface, and records it as sent. Liveness checks come first, then backends, then VIPs.
    fn take_most_urgent_frame(&mut self, is_ipv4: bool, now: Instant) -> Option<(u32, Vec<u8>)> {
        for (ifindex, link) in &mut self.links {
            if let Some(check) = link.take_liveness_check(is_ipv4, now) {
                return Some((*ifindex, check));
            }
        }
        let is_due =
            |(due, backend): &(Instant, Binding)| *due <= now && backend.address.is_ipv4() == is_ipv4;
        if let Some((_, backend)) = self.backend_broadcasts.extract_if(.., is_due).next() {
            return Some((backend.ifindex, frames::broadcast(backend.address, backend.mac)));
        }
        let jobs =
            self.links.iter().filter_map(|(ifindex, link)| Some((link.next_job(is_ipv4, now)?, *ifindex)));
        let (job, ifindex) = jobs.min()?;
        // A node that was cut off must not redirect the neighbours from the VIP's new owner.
        if job.task == Task::Refresh && (self.was_cut_off || !self.pacer(is_ipv4).allows_refresh(now)) {
            return None;
        }
        let frame = self.links.get_mut(&ifindex)?.perform(&job, now)?;
        Some((ifindex, frame))
    }

    fn pacer(&mut self, is_ipv4: bool) -> &mut Pacer {
        if is_ipv4 { &mut self.arp } else { &mut self.ndp }
    }

    /// Returns the time before which a poll does nothing, or `None` if only an update can cause work. It may be in the past.
    pub fn idle_until(&self, now: Instant) -> Option<Instant> {
        let next_broadcast = self.backend_broadcasts.first().map(|(due, _)| *due);
        self.links.values().map(|link| link.idle_until(now)).chain(next_broadcast).min()
    }

    /// Whether the poll at `now` may have changed the outcome.
    pub fn ran_elections_at(&self, now: Instant) -> bool {
        self.links.values().any(|link| link.ran_elections_at(now))
    }

    pub fn outcome(&self) -> Outcome {
        let conflicts = self.reserved.iter().map(|vip| (*vip, Conflict::Reserved)).collect();
        let mut outcome = Outcome { conflicts, ..Outcome::default() };
        for link in self.links.values() {
            link.add_to(&mut outcome);
        }
        outcome
    }
}

/// Groups the announcements by interface index and MAC address.
fn link_settings(wanted: &Announcements) -> BTreeMap<(u32, Mac), Settings> {
    let mut links = BTreeMap::<_, Settings>::new();
    for &Binding { ifindex, address, mac } in &wanted.interfaces {
        links.entry((ifindex, mac)).or_default().address.get_or_insert(address);
    }
    for &Binding { ifindex, address, mac } in &wanted.vips {
        let revision = wanted.revisions.get(&address).copied().unwrap_or_default();
        let holds_back = wanted.held_back.contains(&address);
        let gives_way = holds_back && wanted.was_cut_off;
        let is_fit = !gives_way && !wanted.last_resort.contains(&address);
        let is_preferred = is_fit && !holds_back && wanted.preferred.contains(&address);
        let is_pinned = wanted.pinned.contains(&address);
        let is_leaving = wanted.leaving.contains(&address);
        let may_spread = is_fit && !holds_back && wanted.spreadable.contains(&address);
        let candidacy =
            Candidacy { is_fit, holds_back, is_preferred, is_pinned, is_leaving, may_spread, revision };
        links.entry((ifindex, mac)).or_default().vips.insert(address, candidacy);
    }
    links
}
