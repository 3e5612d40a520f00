//! Runs the elections of all VIPs and decides which frames to send.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::election::{Election, Transmit};
use crate::frames::{self, Message};
use crate::{Announcements, Binding};

/// The times of the broadcasts for a new backend address.
const BACKEND_BROADCASTS: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(250), Duration::from_secs(1)];

#[derive(Default)]
pub struct Announcer {
    /// The keys are an interface index and a VIP.
    elections: BTreeMap<(u32, IpAddr), Election>,
    backends: BTreeSet<Binding>,
    backend_broadcasts: Vec<(Instant, Binding)>,
}

impl Announcer {
    pub fn update(&mut self, Announcements { vips, backends }: Announcements, now: Instant) {
        let mut running = std::mem::take(&mut self.elections);
        for Binding { ifindex, address, mac } in vips {
            let election = running.remove(&(ifindex, address)).filter(|election| election.mac() == mac);
            let election = election.unwrap_or_else(|| Election::new(address, mac, now));
            self.elections.insert((ifindex, address), election);
        }
        self.backend_broadcasts.retain(|(_, backend)| backends.contains(backend));
        for gained in backends.difference(&self.backends) {
            self.backend_broadcasts.extend(BACKEND_BROADCASTS.map(|delay| (now + delay, *gained)));
        }
        self.backends = backends;
    }

    /// Handles a received frame and returns the reply to it.
    pub fn receive(&mut self, ifindex: u32, frame: &[u8], now: Instant) -> Option<Vec<u8>> {
        match frames::parse(frame)? {
            Message::Heartbeat { vip, sender } => {
                self.elections.get_mut(&(ifindex, vip))?.on_heartbeat(sender, now);
                None
            }
            Message::Request(request) => {
                let election = self.elections.get(&(ifindex, request.target))?;
                election.is_owner().then(|| frames::reply(&request, election.mac()))
            }
        }
    }

    /// Returns the frames that are due, each with the index of its interface.
    pub fn poll(&mut self, now: Instant) -> Vec<(u32, Vec<u8>)> {
        let backends = self.backend_broadcasts.extract_if(.., |(due, _)| *due <= now);
        let mut due: Vec<_> = backends
            .map(|(_, backend)| (backend.ifindex, frames::broadcast(backend.address, backend.mac)))
            .collect();
        for (&(ifindex, vip), election) in &mut self.elections {
            let Some(transmit) = election.poll(now) else { continue };
            // The broadcast goes first, so that a better node's reaction to the heartbeat overrides it.
            if transmit == Transmit::BroadcastAndHeartbeat {
                due.push((ifindex, frames::broadcast(vip, election.mac())));
            }
            due.push((ifindex, frames::heartbeat(vip, election.mac())));
        }
        due
    }

    pub fn has_timers(&self) -> bool {
        !self.elections.is_empty() || !self.backend_broadcasts.is_empty()
    }

    pub fn owned(&self) -> BTreeSet<IpAddr> {
        self.elections.iter().filter(|(_, election)| election.is_owner()).map(|((_, vip), _)| *vip).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gained_backend_address_is_broadcast_three_times() {
        let backend = Binding { ifindex: 2, address: [192, 0, 2, 7].into(), mac: [2, 0, 0, 0, 0, 1] };
        let wanted = Announcements { backends: [backend].into(), ..Announcements::default() };
        let (mut announcer, start) = (Announcer::default(), Instant::now());
        announcer.update(wanted.clone(), start);
        assert_eq!(announcer.poll(start), [(2, frames::broadcast(backend.address, backend.mac))]);
        announcer.update(wanted, start);
        assert_eq!(announcer.poll(start + Duration::from_secs(1)).len(), 2);
        assert!(!announcer.has_timers());
    }
}
