//! The work of a VIP's owner: it probes for another user of the address, and then broadcasts its own MAC address.

use std::time::{Duration, Instant};

use crate::Mac;

/// A new owner waits this long for competing claims before it sends anything.
const HOLD: Duration = Duration::from_millis(100);
const PROBES: u8 = 2;
/// The wait for an answer to each probe.
const PROBE_WAIT: Duration = Duration::from_millis(150);
/// If the rate limit delays the probes beyond this time, the owner already answers requests.
const MAX_PROBE_DELAY: Duration = Duration::from_secs(2);
/// The longest time that requests wait for the probes. A neighbour's first retry, after a second, gets a reply.
const MAX_REPLY_DELAY: Duration = Duration::from_millis(900);
/// The wait before a conflict is checked again. The conflict ends after [`RECHECKS`] unanswered probes.
const RECHECK_AFTER: Duration = Duration::from_secs(2);
const RECHECKS: u8 = 3;
const RECHECK_WAIT: Duration = Duration::from_millis(500);
const BROADCASTS: u8 = 3;
const BROADCAST_GAP: Duration = Duration::from_millis(500);
/// The minimum time between two corrections of another node's kernel (`DEFEND_INTERVAL` in RFC 5227).
const DEFEND_GAP: Duration = Duration::from_secs(10);
const REFRESH_AFTER: Duration = Duration::from_secs(30);

/// A frame that an owner wants to send, from the most urgent to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    FirstBroadcast,
    Probe,
    RepeatedBroadcast,
    Recheck,
    /// A periodic broadcast, for neighbours that missed the others.
    Refresh,
}

#[derive(Debug)]
pub struct Tenure {
    began: Instant,
    /// The time of the first request.
    asked_at: Option<Instant>,
    is_active: bool,
    /// Set until the address is found free, and during a conflict.
    probing: Option<Probing>,
    /// Another host that uses the address.
    holder: Option<Mac>,
    broadcasts_left: u8,
    broadcast_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Probing {
    /// The number of probes that are still to be sent.
    left: u8,
    /// The time of the next probe, or the end of the wait for an answer to the last one.
    due: Instant,
}

impl Tenure {
    /// Starts a tenure with its probes. An inherited address, which another node announced until now, needs none.
    pub fn new(is_inherited: bool, now: Instant) -> Tenure {
        let probing = Some(Probing { left: if is_inherited { 0 } else { PROBES }, due: now + HOLD });
        Tenure {
            began: now,
            asked_at: None,
            is_active: false,
            probing,
            holder: None,
            broadcasts_left: 0,
            broadcast_at: None,
        }
    }

    /// Starts a tenure that answers and broadcasts at once, because it displaces an active owner.
    pub fn active(now: Instant) -> Tenure {
        Tenure { is_active: true, probing: None, broadcasts_left: BROADCASTS, ..Tenure::new(true, now) }
    }

    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether the owner answers requests. It does so before its probes have ended if the rate limit delays them.
    pub fn answers(&self, now: Instant) -> bool {
        self.is_active || (self.holder.is_none() && now >= self.began + MAX_PROBE_DELAY)
    }

    /// Returns true if a request gets a reply. The first request for an unprobed address only moves its probes to the front of the
    /// queue, and the broadcast that follows them serves as the reply.
    pub fn on_request(&mut self, now: Instant) -> bool {
        let first_request_at = *self.asked_at.get_or_insert(now);
        self.is_active || (self.answers(now) && now >= first_request_at + MAX_REPLY_DELAY)
    }

    pub fn holder(&self) -> Option<Mac> {
        self.holder
    }

    /// Records that another host uses the address. An active owner goes on answering, so that one frame cannot stop a service.
    pub fn on_conflict(&mut self, holder: Mac, now: Instant) {
        self.holder = Some(holder);
        self.probing = Some(Probing { left: RECHECKS, due: now + RECHECK_AFTER });
    }

    /// Ends a conflict with a host that has turned out to be a Sluice node.
    pub fn dismiss_conflict(&mut self, now: Instant) {
        self.holder = None;
        self.probing = Some(Probing { left: 0, due: now });
    }

    /// Starts the broadcasts again, because another owner has redirected the neighbours.
    pub fn rebroadcast(&mut self) {
        self.broadcasts_left = BROADCASTS;
    }

    /// Corrects the neighbours after another Sluice node has used the address.
    pub fn defend(&mut self, now: Instant) {
        if self.broadcast_at.is_some_and(|broadcast_at| now >= broadcast_at + DEFEND_GAP) {
            self.broadcast_once();
        }
    }

    pub fn broadcast_once(&mut self) {
        self.broadcasts_left = self.broadcasts_left.max(1);
    }

    /// Activates the tenure and starts its broadcasts once the last probe has gone unanswered.
    pub fn advance(&mut self, now: Instant) {
        let is_found_free = self.probing.is_some_and(|probing| probing.left == 0 && now >= probing.due);
        if is_found_free {
            self.probing = None;
            self.holder = None;
            self.is_active = true;
            self.rebroadcast();
        }
    }

    /// Whether a frame or a transition is due by `time`, apart from refreshes.
    pub fn has_work_by(&self, time: Instant) -> bool {
        self.probing.map_or(self.broadcasts_left > 0, |probing| probing.due <= time)
    }

    /// Returns the frame that is due, and the time since which it has been due.
    pub fn task(&self, now: Instant) -> Option<(Task, Instant)> {
        let after = |gap| self.broadcast_at.map_or(self.began, |broadcast_at| broadcast_at + gap);
        let (task, due) = match (self.probing, self.broadcasts_left) {
            (Some(Probing { left: 0, .. }), _) => return None,
            (Some(Probing { due, .. }), _) if self.holder.is_some() => (Task::Recheck, due),
            (Some(Probing { due, .. }), _) => (Task::Probe, due),
            (None, BROADCASTS) => (Task::FirstBroadcast, after(BROADCAST_GAP)),
            (None, 0) => (Task::Refresh, after(REFRESH_AFTER)),
            (None, _) => (Task::RepeatedBroadcast, after(BROADCAST_GAP)),
        };
        (now >= due).then_some((task, due))
    }

    /// Records that the frame of [`Tenure::task`] was sent.
    pub fn on_sent(&mut self, now: Instant) {
        if let Some(probing) = &mut self.probing {
            let wait = if self.holder.is_some() { RECHECK_WAIT } else { PROBE_WAIT };
            *probing = Probing { left: probing.left.saturating_sub(1), due: now + wait };
        } else {
            self.broadcasts_left = self.broadcasts_left.saturating_sub(1);
            self.broadcast_at = Some(now);
        }
    }
}
