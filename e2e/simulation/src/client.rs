//! Models a client that opens one TCP connection after another from the same port, or one UDP session after another.

use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::faults::Pod;
use crate::network::{Flag, HostId, SECOND, Segment, Time};

/// The clients with higher ports use UDP.
pub const TCP_CLIENTS: u16 = 64;
/// The clients with higher ports get no answers, like the senders of syslog.
const ANSWERED_CLIENTS: u16 = 80;
pub const CLIENTS: u16 = 84;

pub fn is_one_way(port: u16) -> bool {
    (ANSWERED_CLIENTS..CLIENTS).contains(&port)
}

/// The first answer of a connection. It names the pod, and the node from which the pod has received the packet.
#[derive(Clone, Copy, Debug)]
pub struct Opening {
    pub at: Time,
    pub pod: Pod,
    pub holder: HostId,
}

pub struct Client {
    random: StdRng,
    /// The segment that the client sends next.
    pub segment: Segment,
    pub opening: Option<Opening>,
    /// With affinity, the client keeps one address, and expects the pod of its last connection.
    has_affinity: bool,
    pub last_opening: Option<Opening>,
    closes_at: Time,
    has_sent_fin: bool,
    retries: u32,
}

impl Client {
    pub fn new(port: u16, seed: u64, has_affinity: bool) -> Client {
        let mut random = StdRng::seed_from_u64(seed ^ u64::from(port) << 48);
        let sequence: u32 = random.random();
        let (client, flag) = if port < TCP_CLIENTS {
            (Ipv4Addr::new(198, 51, 100, if has_affinity { 2 + port as u8 } else { 2 }), Flag::Syn)
        } else {
            (sequence.into(), Flag::Datagram)
        };
        Client {
            random,
            segment: Segment { client, port, flag, sequence },
            opening: None,
            has_affinity,
            last_opening: None,
            closes_at: 0,
            has_sent_fin: false,
            retries: 0,
        }
    }

    /// Returns the pause before the next connection.
    pub fn reopen(&mut self) -> Time {
        let last_opening = self.opening.filter(|_| self.has_affinity && self.segment.port < TCP_CLIENTS);
        *self = Client {
            last_opening,
            ..Client::new(self.segment.port, self.random.random(), self.has_affinity)
        };
        self.random.random_range(0..SECOND)
    }

    /// Every fourth port has short connections.
    pub fn open(&mut self, opening: Opening) {
        let longest = [2, 30, 60, 200][usize::from(self.segment.port % 4)];
        (self.opening, self.closes_at) =
            (Some(opening), opening.at + self.random.random_range(0..longest * SECOND));
    }

    /// Returns the pause before the next segment, or `None` if the connection is closed.
    pub fn on_answer(&mut self, now: Time) -> Option<Time> {
        self.retries = 0;
        match self.segment.flag {
            Flag::Syn => {
                self.segment.flag = Flag::Ack;
                return Some(0);
            }
            Flag::Fin => (self.segment.flag, self.has_sent_fin) = (Flag::Ack, true),
            Flag::Ack if self.has_sent_fin => return None,
            Flag::Ack if now >= self.closes_at => self.segment.flag = Flag::Fin,
            Flag::Datagram if now >= self.closes_at => return None,
            Flag::Ack | Flag::Datagram => {}
        }
        Some(self.random.random_range(0..if self.has_sent_fin { SECOND / 2 } else { 2 * SECOND }))
    }

    /// Whether three retransmissions, which take 1.4 s, have got no answer.
    pub fn is_stalled(&self) -> bool {
        self.retries >= 3
    }

    /// Returns the pause before the retransmission. The backoff ends early, so that a stalled connection still tests many states.
    pub fn on_loss(&mut self) -> Time {
        self.retries += 1;
        if matches!(self.segment.flag, Flag::Syn | Flag::Datagram) {
            SECOND
        } else {
            100 << self.retries.min(4)
        }
    }
}
