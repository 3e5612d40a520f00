//! A simulated LAN with nodes, a router and other hosts.

use super::*;
use crate::frames::tests::request;

const STEP: Duration = Duration::from_millis(25);
/// In Unix seconds.
const START_TIME: u32 = 1_800_000_000;
const IFINDEX: u32 = 2;
const ROUTER: Mac = [2, 0, 0, 0, 1, 0];

pub struct Node {
    /// `None` while the agent is down.
    pub agent: Option<Announcer>,
    pub wanted: Announcements,
    /// Nodes hear each other if their sides are equal. The router and the hosts are on side 0.
    pub side: u8,
    pub is_deaf_to_heartbeats: bool,
    /// The times of the node's ARP frames.
    pub arp: Vec<Instant>,
    pub heartbeat_bytes: usize,
    /// The polls for which the agent would have woken up.
    pub polls: usize,
}

impl Node {
    /// Also checks that the agent misses nothing while it sleeps.
    fn poll(&mut self, now: Instant, unix_time: u32) -> Option<Vec<(u32, Vec<u8>)>> {
        let agent = self.agent.as_mut()?;
        let is_due = agent.idle_until(now).is_some_and(|until| until <= now);
        let frames = agent.poll(now, unix_time);
        assert!(is_due || (frames.is_empty() && !agent.ran_elections_at(now)));
        self.polls += usize::from(is_due);
        Some(frames)
    }
}

pub struct Lan {
    start: Instant,
    pub now: Instant,
    pub vips: Vec<IpAddr>,
    pub nodes: Vec<Node>,
    /// The router's neighbour cache.
    pub cache: BTreeMap<IpAddr, Mac>,
    /// The addresses for which a kernel answers.
    pub hosts: BTreeMap<IpAddr, Mac>,
    /// Of every three heartbeats of a node, this many are lost.
    pub lost_of_three: usize,
    heartbeats: BTreeMap<usize, usize>,
}

pub fn mac(node: usize) -> Mac {
    [2, 0, 0, 0, 0, node as u8 + 1]
}

pub fn own_address(node: usize) -> IpAddr {
    [192, 0, 2, node as u8 + 11].into()
}

pub fn ipv4_vips(count: u32) -> Vec<IpAddr> {
    (0..count).map(|number| (0xc612_0001 + number).to_be_bytes().into()).collect()
}

impl Lan {
    pub fn new(vips: Vec<IpAddr>, nodes: usize) -> Lan {
        let now = Instant::now();
        let mut lan = Lan {
            start: now,
            now,
            vips,
            nodes: vec![],
            cache: BTreeMap::new(),
            hosts: BTreeMap::new(),
            lost_of_three: 0,
            heartbeats: BTreeMap::new(),
        };
        for _ in 0..nodes {
            lan.join();
        }
        lan
    }

    /// Returns a LAN with 12 IPv4 and 4 IPv6 VIPs, all of which the nodes have broadcast.
    pub fn settled(nodes: usize) -> Lan {
        let ipv6 = (1..=4).map(|host| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, host]));
        let mut lan = Lan::new(ipv4_vips(12).into_iter().chain(ipv6).collect(), nodes);
        lan.run(10_000);
        lan
    }

    pub fn join(&mut self) {
        let node = self.nodes.len();
        let bind = |address| Binding { ifindex: IFINDEX, address, mac: mac(node) };
        let wanted = Announcements {
            vips: self.vips.iter().copied().map(bind).collect(),
            interfaces: [bind(own_address(node))].into(),
            ..Announcements::default()
        };
        self.nodes.push(Node {
            agent: None,
            wanted,
            side: 0,
            is_deaf_to_heartbeats: false,
            arp: vec![],
            heartbeat_bytes: 0,
            polls: 0,
        });
        self.start(node);
    }

    pub fn start(&mut self, node: usize) {
        self.nodes[node].agent = Some(Announcer::default());
        self.hosts.insert(own_address(node), mac(node));
        self.edit(node, |_| ());
    }

    /// Stops the node's agent and its kernel.
    pub fn power_off(&mut self, node: usize) {
        self.nodes[node].agent = None;
        self.hosts.retain(|_, holder| *holder != mac(node));
    }

    pub fn edit(&mut self, node: usize, edit: impl FnOnce(&mut Announcements)) {
        let Node { agent, wanted, .. } = &mut self.nodes[node];
        edit(wanted);
        agent.as_mut().expect("a running agent").update(wanted, self.now);
    }

    pub fn run(&mut self, milliseconds: u64) {
        let end = self.now + Duration::from_millis(milliseconds);
        while self.now < end {
            self.now += STEP;
            let now = self.now;
            let unix_time = START_TIME + (now - self.start).as_secs() as u32;
            // All nodes poll before any frame arrives, so simultaneous claims collide.
            let sent: Vec<_> = self.nodes.iter_mut().map(|node| node.poll(now, unix_time)).collect();
            for (node, frames) in sent.into_iter().enumerate() {
                for (_, frame) in frames.unwrap_or_default() {
                    self.send_from(node, &frame);
                }
            }
        }
    }

    pub fn ask(&mut self, vip: IpAddr) {
        self.deliver(0, &request(vip, ROUTER));
    }

    fn send_from(&mut self, node: usize, frame: &[u8]) {
        match u16::from_be_bytes([frame[12], frame[13]]) {
            frames::ETHER_TYPE_ARP => self.nodes[node].arp.push(self.now),
            frames::ETHER_TYPE_HEARTBEAT => {
                self.nodes[node].heartbeat_bytes += frame.len();
                let count = self.heartbeats.entry(node).or_default();
                *count += 1;
                if *count % 3 < self.lost_of_three {
                    return;
                }
            }
            _ => {}
        }
        self.deliver(self.nodes[node].side, frame);
    }

    pub fn deliver(&mut self, side: u8, frame: &[u8]) {
        let reaches = |mac: Mac| frame[0] & 1 == 1 || frame[..6] == mac;
        let is_heartbeat = frame[12..14] == frames::ETHER_TYPE_HEARTBEAT.to_be_bytes();
        for node in (0..self.nodes.len()).filter(|node| reaches(mac(*node))) {
            if is_heartbeat && self.nodes[node].is_deaf_to_heartbeats {
                continue;
            }
            let Node { agent: Some(agent), side: own_side, .. } = &mut self.nodes[node] else { continue };
            if *own_side == side
                && let Some(reply) = agent.receive(IFINDEX, frame, self.now)
            {
                self.send_from(node, &reply);
            }
        }
        match frames::parse(frame).filter(|_| side == 0) {
            Some(Message::Advertisement { address, sender }) if reaches(ROUTER) => {
                self.cache.insert(address, sender);
            }
            Some(Message::Request(request)) => {
                let Some(host) = self.hosts.get(&request.target).copied() else { return };
                let reply = frames::reply(&request, host);
                match (0..self.nodes.len()).find(|node| mac(*node) == host) {
                    Some(node) if self.nodes[node].side != 0 => {}
                    Some(node) => self.send_from(node, &reply),
                    None => self.deliver(0, &reply),
                }
            }
            _ => {}
        }
    }

    pub fn outcome(&self, node: usize) -> Outcome {
        self.nodes[node].agent.as_ref().map_or_default(Announcer::outcome)
    }

    /// Returns the owner of each VIP, and asserts that there is exactly one.
    #[track_caller]
    pub fn owners(&self) -> Vec<usize> {
        let outcomes: Vec<_> = (0..self.nodes.len()).map(|node| self.outcome(node)).collect();
        let mut all = Vec::new();
        for vip in &self.vips {
            let owners: Vec<_> =
                (0..outcomes.len()).filter(|node| outcomes[*node].announced.contains(vip)).collect();
            assert_eq!(owners.len(), 1, "{vip} has the owners {owners:?}");
            all.extend(owners);
        }
        all
    }

    /// Like [`Lan::owners`], and also asserts that the router sends each VIP to its owner.
    #[track_caller]
    pub fn known_owners(&self) -> Vec<usize> {
        let owners = self.owners();
        for (vip, owner) in self.vips.iter().zip(&owners) {
            assert_eq!(self.cache.get(vip), Some(&mac(*owner)), "{vip}");
        }
        owners
    }

    /// Returns the most ARP frames that any node has sent within one second.
    pub fn peak_arp_rate(&self) -> usize {
        let peak = |times: &[Instant]| {
            let within = |first: usize| {
                times[first..].partition_point(|at| *at < times[first] + Duration::from_secs(1))
            };
            (0..times.len()).map(within).max()
        };
        self.nodes.iter().filter_map(|node| peak(&node.arp)).max().unwrap_or_default()
    }

    pub fn reset_counters(&mut self) {
        for node in &mut self.nodes {
            node.arp.clear();
            node.heartbeat_bytes = 0;
        }
    }
}
