//! Runs the election on a simulated LAN.

use super::*;

const STEP: Duration = Duration::from_millis(25);
const NODES: u8 = 4;

struct Node {
    election: Election,
    /// Nodes hear each other if their sides are equal. The client is on side 0.
    side: u8,
}

struct Lan {
    vip: IpAddr,
    now: Instant,
    /// The candidates' MAC addresses, from the highest priority to the lowest.
    ranked: Vec<Mac>,
    nodes: Vec<Node>,
    /// The MAC address in a client's neighbour cache.
    client: Option<Mac>,
    broadcasts: u32,
    /// Of every three heartbeats, this many are lost.
    lost_of_three: u32,
    heartbeats: u32,
}

impl Lan {
    /// Returns one LAN for each of 50 VIPs, on which the nodes of these ranks have run for 5 s.
    fn settled(ranks: &[usize]) -> impl Iterator<Item = Lan> {
        (1..=50).map(move |host| {
            let vip = IpAddr::from([192, 0, 2, host]);
            let mut ranked: Vec<Mac> = (1..=NODES).map(|node| [2, 0, 0, 0, 0, node]).collect();
            ranked.sort_by_key(|mac| std::cmp::Reverse((priority(vip, *mac), *mac)));
            let (now, nodes) = (Instant::now(), Vec::new());
            let mut lan =
                Lan { vip, now, ranked, nodes, client: None, broadcasts: 0, lost_of_three: 0, heartbeats: 0 };
            ranks.iter().for_each(|rank| lan.join(*rank));
            lan.run(5000);
            lan
        })
    }

    fn join(&mut self, rank: usize) {
        self.nodes.push(Node { election: Election::new(self.vip, self.ranked[rank], self.now), side: 0 });
    }

    fn run(&mut self, milliseconds: u64) {
        let end = self.now + Duration::from_millis(milliseconds);
        while self.now < end {
            self.now += STEP;
            // All nodes poll before any frame arrives, so simultaneous takeovers collide.
            let poll = |node: &mut Node| Some((node.election.poll(self.now)?, node.election.mac, node.side));
            let sent: Vec<_> = self.nodes.iter_mut().filter_map(poll).collect();
            for (transmit, mac, side) in sent {
                self.deliver(transmit, mac, side);
            }
        }
    }

    fn deliver(&mut self, transmit: Transmit, sender: Mac, side: u8) {
        if transmit == Transmit::BroadcastAndHeartbeat && side == 0 {
            self.client = Some(sender);
            self.broadcasts += 1;
        }
        self.heartbeats += 1;
        if self.heartbeats % 3 >= self.lost_of_three {
            for node in self.nodes.iter_mut().filter(|node| node.side == side) {
                node.election.on_heartbeat(sender, self.now);
            }
        }
    }

    fn owners(&self) -> Vec<Mac> {
        self.nodes.iter().filter(|node| node.election.is_owner()).map(|node| node.election.mac).collect()
    }

    #[track_caller]
    fn assert_sole_owner(&self, rank: usize) {
        let mac = self.ranked[rank];
        assert_eq!((self.owners(), self.client), (vec![mac], Some(mac)), "{}", self.vip);
    }
}

#[test]
fn the_best_standby_takes_over_within_three_seconds() {
    for mut lan in Lan::settled(&[0, 1, 2, 3]) {
        lan.assert_sole_owner(0);
        lan.nodes.remove(0);
        lan.run(2200);
        lan.assert_sole_owner(1);
    }
}

#[test]
fn two_lost_heartbeats_in_a_row_cause_no_takeover() {
    for mut lan in Lan::settled(&[0, 1, 2]) {
        (lan.lost_of_three, lan.broadcasts) = (2, 0);
        lan.run(60_000);
        lan.assert_sole_owner(0);
        assert_eq!(lan.broadcasts, 2, "only the periodic broadcasts are sent");
    }
}

#[test]
fn a_worse_node_joins_silently_and_a_better_one_preempts_after_two_seconds() {
    for mut lan in Lan::settled(&[1]) {
        lan.broadcasts = 0;
        lan.join(2);
        lan.join(0);
        lan.run(1950);
        lan.assert_sole_owner(1);
        assert_eq!(lan.broadcasts, 0);
        lan.run(100);
        lan.assert_sole_owner(0);
    }
}

#[test]
fn a_healed_partition_has_one_owner_and_the_client_learns_it() {
    for mut lan in Lan::settled(&[0, 1, 2, 3]) {
        (lan.nodes[0].side, lan.nodes[2].side) = (1, 1);
        lan.run(10_000);
        assert_eq!((lan.owners(), lan.client), (lan.ranked[..2].to_vec(), Some(lan.ranked[1])));
        lan.nodes.iter_mut().for_each(|node| node.side = 0);
        lan.run(1000);
        lan.assert_sole_owner(0);
    }
}

#[test]
fn the_priority_hash_is_frozen() {
    assert_eq!(priority([192, 0, 2, 10].into(), [2, 0, 0, 0, 0, 1]), 49146);
}
