//! Remembers how the node has recently treated its addresses and ports.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::mine::Packet;

const CAPACITY: usize = 16_384;
/// One sighting may be a collision in the flow table.
const MIN_SIGHTINGS: u8 = 3;
/// A sign counts as rare once it has not been seen for its lifetime divided by this number.
const RARE_LIFETIME_DIVISOR: i64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Sign {
    /// The node sends from this address, so its silence there means something.
    Sends(IpAddr),
    /// The TCP port has had connections.
    Accepts(IpAddr, u16),
    /// The UDP port answers its clients.
    Serves(IpAddr, u16),
    /// The UDP port's last answers were all late.
    IsSlow(IpAddr, u16),
    /// The UDP port has a receiver, or may have one.
    Receives(IpAddr, u16),
    /// The UDP port has certainly had a receiver. If it is closed now, its server is probably restarting.
    Listened(IpAddr, u16),
    /// Connections to TCP port 53 fail.
    BlocksDnsOverTcp(IpAddr),
    /// The node has just found that truncation does not suit the queries to this address.
    NeedsNoTruncation(IpAddr),
    /// A SYN flood shares this source address with clients.
    IsTranslated(IpAddr),
    /// A flood of queries is not truncated because of [`Sign::BlocksDnsOverTcp`].
    CannotTruncate(IpAddr),
    /// The node rejects this protocol and port.
    Rejects(IpAddr, u8, Option<u16>),
}

/// Why a flood has no defence, or why its defence may drop clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Warning {
    SourcesTranslated(IpAddr),
    DnsTcpUnreachable(IpAddr),
    TruncationUnanswered(IpAddr),
}

impl Sign {
    pub fn rejects(packet: &Packet) -> Sign {
        Sign::Rejects(packet.destination(), packet.protocol(), packet.destination_port())
    }

    fn lifetime_ms(self) -> i64 {
        match self {
            Sign::Sends(_) | Sign::Accepts(..) | Sign::Serves(..) | Sign::IsSlow(..) => 600_000,
            Sign::BlocksDnsOverTcp(_) | Sign::IsTranslated(_) | Sign::CannotTruncate(_) => 600_000,
            Sign::Listened(..) => 120_000,
            Sign::Receives(..) => 10_000,
            Sign::NeedsNoTruncation(_) => 5_000,
            Sign::Rejects(..) => 3_000,
        }
    }
}

#[derive(Default)]
pub(super) struct Signs(HashMap<Sign, Sightings>);

#[derive(Default)]
struct Sightings {
    count: u8,
    last_at: i64,
}

impl Signs {
    pub fn see(&mut self, sign: Sign, now: i64) {
        if self.0.len() < CAPACITY || self.0.contains_key(&sign) {
            let sightings = self.0.entry(sign).or_default();
            sightings.count = sightings.count.saturating_add(1);
            sightings.last_at = now;
        }
    }

    /// Notes a sign that needs no further sighting.
    pub fn confirm(&mut self, sign: Sign, now: i64) {
        for _ in 0..MIN_SIGHTINGS {
            self.see(sign, now);
        }
    }

    pub fn forget(&mut self, sign: Sign) {
        self.0.remove(&sign);
    }

    pub fn has(&self, sign: Sign) -> bool {
        self.0.get(&sign).is_some_and(|sightings| sightings.count >= MIN_SIGHTINGS)
    }

    /// Yields the UDP ports that have a receiver at any address.
    pub fn open_ports(&self) -> impl Iterator<Item = u16> {
        self.0.keys().filter_map(|sign| match *sign {
            Sign::Serves(_, port) | Sign::Receives(_, port) | Sign::Listened(_, port) => {
                self.has(*sign).then_some(port)
            }
            _ => None,
        })
    }

    pub fn warnings(&self) -> impl Iterator<Item = Warning> {
        self.0.keys().filter_map(|sign| match *sign {
            Sign::IsTranslated(source) => Some(Warning::SourcesTranslated(source)),
            Sign::CannotTruncate(address) => Some(Warning::DnsTcpUnreachable(address)),
            _ => None,
        })
    }

    /// Removes the signs whose lifetime is over. A crowded table also loses rarely seen ones, because a resolver's own requests leave a
    /// sign at every port.
    pub fn expire(&mut self, now: i64) {
        let is_crowded = self.0.len() > CAPACITY / 2;
        self.0.retain(|sign, sightings| {
            let age_ms = now - sightings.last_at;
            let is_rare =
                sightings.count < MIN_SIGHTINGS || age_ms > sign.lifetime_ms() / RARE_LIFETIME_DIVISOR;
            let is_dispensable =
                is_rare && matches!(sign, Sign::Accepts(..) | Sign::Serves(..) | Sign::Sends(_));
            age_ms < sign.lifetime_ms() && !(is_crowded && is_dispensable)
        });
    }
}
