//! Models a TCP client that opens one connection after another from the same port.

use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::network::{Flag, HostId, SECOND, Segment, Time};

/// The path of a connection's SYN.
#[derive(Clone, Copy, Debug)]
pub struct Opening {
    pub at: Time,
    pub ingress: HostId,
    pub holder: HostId,
    /// The leader had another owner for the slot.
    pub was_diverted: bool,
    /// The ingress had lacked a plan for more than a second.
    pub was_outdated: bool,
    /// The leader was using the holder as a backend.
    pub was_planned: bool,
}

pub struct Client {
    random: StdRng,
    /// The segment that the client sends next.
    pub segment: Segment,
    pub opening: Option<Opening>,
    /// The backend has received the client's second packet.
    pub is_established: bool,
    closes_at: Time,
    pub has_sent_fin: bool,
    pub has_stalled: bool,
    /// The router has sent a packet to another node than the SYN.
    pub has_moved: bool,
    retries: u32,
    /// The losses in a row that no limit explains.
    pub unexplained: u32,
    /// A limit has affected this connection, and was counted.
    pub is_counted: bool,
}

impl Client {
    pub fn new(port: u16, seed: u64) -> Client {
        let mut random = StdRng::seed_from_u64(seed ^ u64::from(port) << 48);
        let segment = Segment {
            client: Ipv4Addr::new(198, 51, 100, 2),
            port,
            flag: Flag::Syn,
            sequence: random.random(),
        };
        Client {
            random,
            segment,
            opening: None,
            is_established: false,
            closes_at: 0,
            has_sent_fin: false,
            has_stalled: false,
            has_moved: false,
            retries: 0,
            unexplained: 0,
            is_counted: false,
        }
    }

    /// Returns the pause before the next connection.
    pub fn reopen(&mut self) -> Time {
        *self = Client::new(self.segment.port, self.random.random());
        self.random.random_range(0..SECOND)
    }

    /// Returns the pause before the next segment, or `None` if the connection is closed. Every fourth port has short connections.
    pub fn on_answer(&mut self, now: Time) -> Option<Time> {
        (self.retries, self.unexplained) = (0, 0);
        match std::mem::replace(&mut self.segment.flag, Flag::Ack) {
            Flag::Syn => {
                let longest = [2, 30, 60, 200][usize::from(self.segment.port % 4)];
                self.closes_at = now + self.random.random_range(0..longest * SECOND);
                return Some(0);
            }
            Flag::Fin => self.has_sent_fin = true,
            Flag::Ack if self.has_sent_fin => return None,
            Flag::Ack if now >= self.closes_at => self.segment.flag = Flag::Fin,
            Flag::Ack => {}
        }
        self.is_established = true;
        Some(self.random.random_range(0..if self.has_sent_fin { SECOND / 2 } else { 2 * SECOND }))
    }

    /// Returns the pause before the retransmission. The backoff ends early, so that a stalled connection still tests many states.
    pub fn on_loss(&mut self) -> Time {
        (self.retries, self.has_stalled) = (self.retries + 1, self.opening.is_some());
        if self.segment.flag == Flag::Syn { SECOND } else { 100 << self.retries.min(4) }
    }
}
