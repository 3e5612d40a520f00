//! Ordinary clients of an HTTP, a DNS and a UDP echo service.

use rand::RngExt;
use rand::rngs::StdRng;
use sluice_frames::udp_carrying;

use super::frames::{Frame, Sender, noise, segment};

pub const HTTP: u16 = 80;
pub const DNS: u16 = 53;
pub const ECHO: u16 = 7000;

#[derive(Clone, Copy, Debug)]
pub struct Stack {
    ttl: u8,
    syn_words: u8,
    syn_window: u16,
    words: u8,
    window: u16,
}

pub const LINUX: Stack = Stack { ttl: 64, syn_words: 10, syn_window: 64_240, words: 8, window: 502 };
pub const WINDOWS: Stack = Stack { ttl: 117, syn_words: 8, syn_window: 64_240, words: 5, window: 513 };
pub const APPLE: Stack = Stack { ttl: 51, syn_words: 11, syn_window: 65_535, words: 8, window: 2058 };
pub const EMBEDDED: Stack = Stack { ttl: 243, syn_words: 6, syn_window: 5744, words: 5, window: 5744 };

#[derive(Clone, Copy, Debug)]
pub struct Clients {
    pub first_host: u32,
    pub hosts: u32,
    pub stacks: &'static [Stack],
    pub services: &'static [u16],
    /// The length of the requested path or name.
    pub name_length: usize,
    pub is_ipv6: bool,
    /// The first of the numbers that echo clients send.
    pub sequence: u64,
}

pub const FEW: Clients = Clients {
    first_host: 0x0a00_0001,
    hosts: 3,
    stacks: &[LINUX],
    services: &[HTTP, HTTP, DNS, ECHO],
    name_length: 12,
    is_ipv6: false,
    sequence: 0,
};
pub const MANY: Clients = Clients { hosts: 100_000, stacks: &[LINUX, WINDOWS, APPLE], ..FEW };

impl Clients {
    pub fn frames(&self, random: &mut StdRng, count: usize) -> Vec<Frame> {
        (0..count as u64).map(|index| self.frame(random, self.sequence + index)).collect()
    }

    fn frame(&self, random: &mut StdRng, sequence: u64) -> Frame {
        let host = random.random_range(0..self.hosts);
        let stack = self.stacks[host as usize % self.stacks.len()];
        let sender = Sender { host: self.first_host + host, ttl: stack.ttl, is_ipv6: self.is_ipv6 };
        let port = random.random_range(32_768..61_000);
        let name = vec![b'a'; self.name_length];
        let (protocol, bytes) = match self.services[random.random_range(0..self.services.len())] {
            HTTP => (6, http(random, port, stack, &name)),
            DNS => {
                let query = [&noise(random, 2)[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0], &name, &[0, 0, 1, 0, 1]];
                (17, udp_carrying(port, DNS, &query.concat()))
            }
            _ => (17, udp_carrying(port, ECHO, &[&sequence.to_be_bytes()[..], &[0; 24]].concat())),
        };
        sender.frame(random, protocol, &bytes)
    }
}

/// One of the six packets that a client sends in a short connection.
fn http(random: &mut StdRng, port: u16, stack: Stack, path: &[u8]) -> Vec<u8> {
    let step = random.random_range(0..6);
    let mut header = |flags, words, window| segment(random, (port, HTTP), flags, words, window);
    match step {
        0 => header(0x02, stack.syn_words, stack.syn_window),
        1 => [&header(0x18, stack.words, stack.window)[..], b"GET /", path, b" HTTP/1.1\r\n\r\n"].concat(),
        2 => header(0x11, stack.words, stack.window),
        _ => header(0x10, stack.words, stack.window),
    }
}
