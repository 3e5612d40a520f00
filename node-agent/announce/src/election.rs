//! Elects the owner of one VIP on one LAN.
//!
//! Every candidate has a fixed priority. The owner sends heartbeats, and the candidate with the highest priority ends up as the owner.

#[cfg(test)]
mod simulation;

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::Mac;

const HEARTBEAT: Duration = Duration::from_millis(500);
/// A standby takes over after this much silence, which tolerates two lost heartbeats.
const SILENCE: Duration = Duration::from_millis(1600);
/// The extra wait of the lowest priority. It lets the best standby take over first.
const MAX_SKEW: Duration = Duration::from_millis(400);
/// A new candidate listens for an owner for this long.
const LISTEN: Duration = Duration::from_millis(600);
/// A candidate must be this old to replace a live owner, so that a flapping node does not take the VIP.
const PREEMPT_AFTER: Duration = Duration::from_secs(2);
/// The number of heartbeats that a broadcast accompanies after a takeover or a conflict.
const BROADCASTS: u8 = 3;
const REBROADCAST: Duration = Duration::from_secs(30);
/// The heartbeats that an owner sends after it yields. The better owner may not have heard it, and must rebroadcast.
const FINAL_HEARTBEATS: u8 = 2;
/// Limits the rate at which rivals can make the owner transmit.
const MIN_GAP: Duration = Duration::from_millis(100);

/// The frames to send now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transmit {
    Heartbeat,
    BroadcastAndHeartbeat,
}

#[derive(Debug)]
pub struct Election {
    vip: IpAddr,
    mac: Mac,
    candidate_since: Instant,
    /// The time of an owner's next heartbeat, or of a standby's takeover.
    due: Instant,
    /// `None` for a standby.
    owner: Option<Owner>,
    final_heartbeats_left: u8,
    /// Until this time, a better owner is presumed alive and a standby does not preempt a worse one.
    defers_until: Instant,
}

#[derive(Debug)]
struct Owner {
    broadcasts_left: u8,
    last_broadcast: Instant,
}

impl Election {
    pub fn new(vip: IpAddr, mac: Mac, now: Instant) -> Election {
        Election {
            vip,
            mac,
            candidate_since: now,
            due: now + LISTEN + skew(vip, mac),
            owner: None,
            final_heartbeats_left: 0,
            defers_until: now,
        }
    }

    pub fn mac(&self) -> Mac {
        self.mac
    }

    pub fn is_owner(&self) -> bool {
        self.owner.is_some()
    }

    pub fn on_heartbeat(&mut self, sender: Mac, now: Instant) {
        if sender == self.mac {
            return;
        }
        let rank = |mac| (priority(self.vip, mac), mac);
        if rank(sender) > rank(self.mac) {
            if self.owner.take().is_some() {
                self.final_heartbeats_left = FINAL_HEARTBEATS;
            }
            self.defers_until = now + 2 * HEARTBEAT;
            self.due = now + SILENCE + skew(self.vip, self.mac);
        } else if let Some(owner) = &mut self.owner {
            // The rival's broadcasts have redirected the neighbours.
            owner.broadcasts_left = BROADCASTS;
            self.due = self.due.min(now.max(owner.last_broadcast + MIN_GAP));
        } else if now >= self.defers_until {
            self.due = now.max(self.candidate_since + PREEMPT_AFTER);
        }
    }

    /// Advances the timers. The caller's polling interval adds to the takeover time.
    pub fn poll(&mut self, now: Instant) -> Option<Transmit> {
        if let Some(left) = self.final_heartbeats_left.checked_sub(1) {
            self.final_heartbeats_left = left;
            return Some(Transmit::Heartbeat);
        }
        if now < self.due {
            return None;
        }
        // A late poll does not shift later heartbeats, unless it missed a whole one.
        self.due = if now < self.due + HEARTBEAT { self.due } else { now } + HEARTBEAT;
        let owner = self.owner.get_or_insert(Owner { broadcasts_left: BROADCASTS, last_broadcast: now });
        if owner.broadcasts_left == 0 && now < owner.last_broadcast + REBROADCAST {
            return Some(Transmit::Heartbeat);
        }
        *owner = Owner { broadcasts_left: owner.broadcasts_left.saturating_sub(1), last_broadcast: now };
        Some(Transmit::BroadcastAndHeartbeat)
    }
}

/// Hashes the VIP and the MAC address, which spreads VIPs over the nodes. All releases must compute the same value.
fn priority(vip: IpAddr, mac: Mac) -> u16 {
    let address = match vip {
        IpAddr::V4(vip) => vip.to_ipv6_mapped(),
        IpAddr::V6(vip) => vip,
    };
    // Each byte passes through the SplitMix64 finalizer.
    let hash = address.octets().into_iter().chain(mac).fold(0x9e37_79b9_7f4a_7c15_u64, |hash, byte| {
        let hash = hash ^ u64::from(byte);
        let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ (hash >> 31)
    });
    (hash >> 48) as u16
}

fn skew(vip: IpAddr, mac: Mac) -> Duration {
    MAX_SKEW * u32::from(u16::MAX - priority(vip, mac)) / u32::from(u16::MAX)
}
