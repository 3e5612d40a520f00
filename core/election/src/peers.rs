//! Tracks the other Sluice nodes on one link, and their claims.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::ops::Bound;
use std::time::{Duration, Instant};

use crate::claim::{Claim, Contender, Stage, updated_digest};
use crate::frames::heartbeat::{EVERY_NODE, Heartbeat, MAX_NAMED_NODES};
use crate::{Epoch, Mac};

/// A node's claims end after this much silence, which tolerates two lost heartbeats.
pub const SILENCE: Duration = Duration::from_millis(1600);
/// A node keeps its claims this long without an agent, provided that its kernel answers.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// The longest time that a new agent has to renew its node's claims.
pub const STARTUP: Duration = Duration::from_secs(3);
/// After this much silence, a node has missed a heartbeat and its kernel is checked.
const OVERDUE: Duration = Duration::from_millis(700);
const CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// These limits bound the memory that forged heartbeats can take.
pub const MAX_PEERS: usize = 1024;
pub const MAX_CLAIMS: usize = 32_768;

#[derive(Default)]
pub struct Peers {
    live: BTreeMap<Mac, Peer>,
    /// Indexes the claims of all live peers by VIP.
    claimants: BTreeSet<(IpAddr, Mac)>,
    /// The peers that went silent last. A switch may still answer requests with their MAC addresses.
    former: VecDeque<Mac>,
}

struct Peer {
    epoch: Epoch,
    revision: u32,
    address: Option<IpAddr>,
    claims: BTreeMap<IpAddr, Claim>,
    digest: u64,
    /// Whether `digest` matched the last heartbeat.
    is_complete: bool,
    heard_at: Instant,
    /// The time of the last heartbeat of an agent that was past its startup.
    steady_at: Option<Instant>,
    checked_at: Option<Instant>,
    expires_at: Instant,
}

/// The effects of a heartbeat.
#[derive(Default)]
pub struct Effects {
    pub affects_elections: bool,
    /// The sender has just started, or this node lacks some of its claims.
    pub needs_response: bool,
}

impl Peers {
    /// Records the sender, and applies the heartbeat's entries to its claims.
    pub fn on_heartbeat(&mut self, sender: Mac, heartbeat: &Heartbeat, now: Instant) -> Effects {
        for node in &heartbeat.alive {
            self.keep_alive(*node, now);
        }
        let is_new = !self.live.contains_key(&sender);
        if is_new && self.live.len() >= MAX_PEERS {
            return Effects::default();
        }
        let peer = self.live.entry(sender).or_insert_with(|| Peer::new(now));
        let was_complete = peer.is_complete;
        let has_new_epoch = peer.epoch != heartbeat.epoch;
        peer.note_heartbeat(heartbeat, now);

        let omitted =
            if peer.is_resuming(heartbeat, now) { Vec::new() } else { peer.omitted_from(heartbeat) };
        let removals = omitted.into_iter().map(|vip| (vip, None));
        for (vip, claim) in removals.chain(heartbeat.entries.iter().copied()) {
            let replaced = match claim {
                Some(_) if self.claimants.len() >= MAX_CLAIMS && !peer.claims.contains_key(&vip) => continue,
                Some(claim) => {
                    self.claimants.insert((vip, sender));
                    peer.claims.insert(vip, claim)
                }
                None => {
                    self.claimants.remove(&(vip, sender));
                    peer.claims.remove(&vip)
                }
            };
            peer.digest = updated_digest(peer.digest, vip, replaced, claim);
        }
        peer.is_complete = peer.digest == heartbeat.digest;
        Effects {
            affects_elections: is_new
                || has_new_epoch
                || heartbeat.page.is_some()
                || !heartbeat.entries.is_empty(),
            needs_response: is_new || (was_complete && !peer.is_complete),
        }
    }

    /// Handles a kernel's advertisement of an address. Returns true if it answers a liveness check.
    pub fn on_advertisement(&mut self, sender: Mac, address: IpAddr, now: Instant) -> bool {
        let is_checked = |peer: &Peer| peer.checked_at.is_some() && peer.address == Some(address);
        let is_answer = self.live.get(&sender).is_some_and(is_checked);
        if is_answer {
            self.keep_alive(sender, now);
        }
        is_answer
    }

    /// Keeps the claims of a node whose kernel has answered, for at most [`RESTART_GRACE`] after its last heartbeat.
    fn keep_alive(&mut self, node: Mac, now: Instant) {
        if let Some(peer) = self.live.get_mut(&node) {
            peer.expires_at = (now + SILENCE).min(peer.heard_at + RESTART_GRACE);
        }
    }

    /// Removes the silent peers. Returns true if there were any.
    pub fn expire(&mut self, now: Instant) -> bool {
        let before = self.live.len();
        for (mac, peer) in self.live.extract_if(.., |_, peer| now >= peer.expires_at) {
            for vip in peer.claims.keys() {
                self.claimants.remove(&(*vip, mac));
            }
            self.former.retain(|former| *former != mac);
            self.former.truncate(MAX_PEERS - 1);
            self.former.push_front(mac);
        }
        self.live.len() < before
    }

    /// Returns the time from which a peer is overdue, unless its next heartbeat arrives.
    pub fn first_overdue_at(&self) -> Option<Instant> {
        self.live.values().map(|peer| peer.heard_at + OVERDUE).min()
    }

    /// Chooses an overdue owner whose kernel must be checked now, and notes the check. Returns it with its address of this family.
    ///
    /// Only the node with the lowest MAC address checks. Answers to all nodes could exceed the ARP limit of the owner's port.
    /// A node that is starting does not count, because it may not know the owner.
    pub fn start_check(&mut self, own_mac: Mac, is_ipv4: bool, now: Instant) -> Option<(Mac, IpAddr)> {
        let is_overdue = |peer: &Peer| now >= peer.heard_at + OVERDUE;
        let is_lowest_node = self.live.range(..own_mac).all(|(_, peer)| peer.lacks_agent(now));
        if !is_lowest_node {
            return None;
        }
        let is_due = |peer: &Peer| {
            is_overdue(peer)
                && !peer.claims.is_empty()
                && peer.address.is_some_and(|address| address.is_ipv4() == is_ipv4)
                && peer.checked_at.is_none_or(|checked_at| now >= checked_at + CHECK_INTERVAL)
        };
        let due = self.live.iter_mut().filter(|(_, peer)| is_due(peer));
        let (mac, peer) = due.min_by_key(|(_, peer)| peer.checked_at)?;
        peer.checked_at = Some(now);
        Some((*mac, peer.address?))
    }

    /// Returns the VIP's owner if its agent is down and this node must answer in its place.
    ///
    /// The two nodes with the lowest MAC addresses answer, because the first may be no candidate for the VIP.
    pub fn owner_without_agent(&self, vip: IpAddr, own_mac: Mac, now: Instant) -> Option<Mac> {
        let is_down = |peer: &Peer| peer.lacks_agent(now);
        let mut owners = self.contenders(vip).filter(|other| other.claim.stage == Stage::Active);
        let owner = owners.next()?;
        let has_rival = owners.next().is_some();
        if has_rival || !self.live.get(&owner.mac).is_some_and(is_down) {
            return None;
        }
        let mut lower_nodes = self.live.range(..own_mac).filter(|(_, peer)| !is_down(peer));
        let is_among_lowest_two = lower_nodes.nth(1).is_none();
        is_among_lowest_two.then_some(owner.mac)
    }

    /// Returns the number of VIPs that each peer with a running agent announces.
    pub fn vip_counts(&self, now: Instant) -> BTreeMap<Mac, usize> {
        let count = |peer: &Peer| peer.claims.values().filter(|claim| claim.stage == Stage::Active).count();
        let running = self.live.iter().filter(|(_, peer)| !peer.lacks_agent(now));
        running.map(|(mac, peer)| (*mac, count(peer))).collect()
    }

    /// Yields the claims of all live peers to the VIP.
    pub fn contenders(&self, vip: IpAddr) -> impl Iterator<Item = Contender> {
        self.claimants.range((vip, [0; 6])..=(vip, [0xff; 6])).filter_map(move |(_, mac)| {
            let peer = self.live.get(mac)?;
            Some(Contender { mac: *mac, epoch: peer.epoch, claim: *peer.claims.get(&vip)? })
        })
    }

    /// Whether a peer has a later epoch and other load balancers. A peer with the revision 0 does not use BGP, and does not count.
    pub fn has_newer_plan(&self, epoch: Epoch, revision: u32) -> bool {
        self.live.values().any(|peer| peer.epoch > epoch && peer.revision != 0 && peer.revision != revision)
    }

    pub fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    pub fn is_sluice_node(&self, mac: Mac) -> bool {
        self.live.contains_key(&mac) || self.former.contains(&mac)
    }

    pub fn has_all_claims_of(&self, mac: Mac) -> bool {
        self.live.get(&mac).is_some_and(|peer| peer.is_complete)
    }

    /// Returns the peers that must send their claims again.
    pub fn incomplete(&self) -> Vec<Mac> {
        let incomplete = self.live.iter().filter(|(_, peer)| !peer.is_complete).map(|(mac, _)| *mac);
        let named: Vec<Mac> = incomplete.take(MAX_NAMED_NODES + 1).collect();
        if named.len() > MAX_NAMED_NODES { vec![EVERY_NODE] } else { named }
    }
}

impl Peer {
    fn new(now: Instant) -> Peer {
        Peer {
            epoch: Epoch::default(),
            revision: 0,
            address: None,
            claims: BTreeMap::new(),
            digest: 0,
            is_complete: true,
            heard_at: now,
            steady_at: None,
            checked_at: None,
            expires_at: now,
        }
    }

    /// Whether the agent is down or still starting.
    fn lacks_agent(&self, now: Instant) -> bool {
        self.steady_at.is_none_or(|steady_at| now >= steady_at + OVERDUE)
    }

    fn note_heartbeat(&mut self, heartbeat: &Heartbeat, now: Instant) {
        self.epoch = heartbeat.epoch;
        self.revision = heartbeat.revision;
        self.address = heartbeat.address;
        self.heard_at = now;
        self.expires_at = now + SILENCE;
        self.checked_at = None;
        if !heartbeat.is_starting {
            self.steady_at = Some(now);
        }
    }

    /// Whether a restarted agent may still renew the node's claims. An agent in a crash loop must not hold claims that it never renews.
    fn is_resuming(&self, heartbeat: &Heartbeat, now: Instant) -> bool {
        heartbeat.is_starting
            && self.steady_at.is_some_and(|steady_at| now < steady_at + RESTART_GRACE + STARTUP)
    }

    /// Returns the known claims that lie within the heartbeat's page and that it does not list.
    fn omitted_from(&self, Heartbeat { page, entries, .. }: &Heartbeat) -> Vec<IpAddr> {
        let Some(page) = page else { return Vec::new() };
        let bound = |is_open: bool, entry: Option<&(IpAddr, Option<Claim>)>| {
            if is_open { Some(Bound::Unbounded) } else { entry.map(|(vip, _)| Bound::Included(*vip)) }
        };
        let Some(start) = bound(page.is_first, entries.first()) else { return Vec::new() };
        let Some(end) = bound(page.is_last, entries.last()) else { return Vec::new() };
        let covered = self.claims.range((start, end)).map(|(vip, _)| *vip);
        covered.filter(|vip| entries.binary_search_by_key(vip, |(listed, _)| *listed).is_err()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_epoch_with_other_load_balancers_is_a_newer_plan() {
        for (index, revision, is_newer) in [(6, 2, true), (6, 1, false), (5, 2, false), (6, 0, false)] {
            let mut peers = Peers::default();
            peers.on_heartbeat(
                [2; 6],
                &Heartbeat { epoch: [1, 1, index], revision, ..Heartbeat::default() },
                Instant::now(),
            );
            assert_eq!(peers.has_newer_plan([1, 1, 5], 1), is_newer, "{index} {revision}");
        }
    }

    #[test]
    fn forged_heartbeats_take_bounded_memory_and_displace_no_peer() {
        let claim = Claim { stage: Stage::Active, is_fit: true, is_in_demand: false, since: 1, revision: 1 };
        let claiming = |first: u32, count: u32| Heartbeat {
            entries: (first..first + count).map(|vip| (vip.to_be_bytes().into(), Some(claim))).collect(),
            ..Heartbeat::default()
        };
        let (mut peers, mut now, real) = (Peers::default(), Instant::now(), [2, 9, 9, 9, 9, 9]);
        for number in 1..6000_u32 {
            now += Duration::from_millis(1);
            peers.on_heartbeat(real, &claiming(0, 1), now);
            let [a, b, c, d] = number.to_be_bytes();
            peers.on_heartbeat([2, 0, a, b, c, d], &claiming(number * 42, 42), now);
            peers.expire(now);
            assert!(peers.live.len() <= MAX_PEERS && peers.former.len() <= MAX_PEERS);
            assert!(peers.claimants.len() <= MAX_CLAIMS);
        }
        assert_eq!(peers.live.values().map(|peer| peer.claims.len()).sum::<usize>(), peers.claimants.len());
        assert_eq!(peers.contenders([0; 4].into()).map(|owner| owner.mac).collect::<Vec<_>>(), [real]);
        peers.expire(now + SILENCE);
        assert!(peers.live.is_empty() && peers.claimants.is_empty());
    }
}
