//! The heartbeat, which each node sends on each interface.
//!
//! | bytes | field |
//! |---|---|
//! | 5 | `SLCE` and the version |
//! | 1 | flags |
//! | 24 | epoch |
//! | 8 | digest |
//! | 1, 5 or 17 | the node's address, after its length |
//! | 1 + 6 each | `resend` |
//! | 1 + 6 each | `alive` |
//! | 1 + up to 26 each | entries: address, flags and, unless the claim is removed, `since` and `revision` |
//! | 4 | `revision`, unless it is 0 |
//!
//! Numbers are big-endian. The parser ignores unknown flags and trailing bytes, which leaves room for additions.

use std::net::IpAddr;

use super::{ETHER_TYPE_HEARTBEAT, HEARTBEAT_MAC};
use crate::claim::{Claim, Stage};
use crate::{Epoch, Mac};

/// With these limits, a heartbeat fits an MTU of 1,280 bytes.
pub const MAX_ENTRIES: usize = 42;
pub const MAX_NAMED_NODES: usize = 8;
/// Stands for every node in [`Heartbeat::resend`].
pub const EVERY_NODE: Mac = [0xff; 6];

/// Other protocols share the experimental EtherType.
const PREFIX: [u8; 5] = *b"SLCE\x01";
const MIN_FRAME_BYTES: usize = 60;

/// The flags of a heartbeat.
const STARTING: u8 = 1;
const PAGE: u8 = 2;
const FIRST_PAGE: u8 = 4;
const LAST_PAGE: u8 = 8;

/// The flags of an entry. The two bits of the stage are 0 if the claim is removed.
const STAGE: u8 = 3;
const FIT: u8 = 4;
const IN_DEMAND: u8 = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The agent has just started, and may not have renewed its earlier claims yet.
    pub is_starting: bool,
    pub epoch: Epoch,
    /// The digest of all of the sender's claims, including `entries`.
    pub digest: u64,
    /// An address for which the sender's kernel answers.
    pub address: Option<IpAddr>,
    /// The nodes that must send all their claims again.
    pub resend: Vec<Mac>,
    /// Silent nodes whose kernel has just answered the sender.
    pub alive: Vec<Mac>,
    /// Set if `entries` is a section of all claims. Otherwise it holds changes.
    pub page: Option<Page>,
    /// In ascending order. `None` removes a claim.
    pub entries: Vec<(IpAddr, Option<Claim>)>,
    /// See [`Announcements::plan_revision`](crate::Announcements::plan_revision).
    pub revision: u32,
}

/// A page covers the addresses from its first entry to its last. The first and the last page are open at their outer ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Page {
    pub is_first: bool,
    pub is_last: bool,
}

impl Heartbeat {
    pub fn frame(&self, sender: Mac) -> Vec<u8> {
        let mut frame = [&HEARTBEAT_MAC[..], &sender, &ETHER_TYPE_HEARTBEAT.to_be_bytes(), &PREFIX].concat();
        let page = |page: Page| PAGE | flag(page.is_first, FIRST_PAGE) | flag(page.is_last, LAST_PAGE);
        frame.push(flag(self.is_starting, STARTING) | self.page.map_or(0, page));
        for number in self.epoch {
            frame.extend(number.to_be_bytes());
        }
        frame.extend(self.digest.to_be_bytes());
        write_address(&mut frame, self.address);
        for nodes in [&self.resend, &self.alive] {
            frame.push(nodes.len() as u8);
            frame.extend(nodes.iter().flatten());
        }
        frame.push(self.entries.len() as u8);
        for (vip, claim) in &self.entries {
            write_address(&mut frame, Some(*vip));
            write_claim(&mut frame, *claim);
        }
        if self.revision != 0 {
            frame.extend(self.revision.to_be_bytes());
        }
        frame.resize(frame.len().max(MIN_FRAME_BYTES), 0);
        frame
    }

    pub fn parse(payload: &[u8]) -> Option<Heartbeat> {
        let mut reader = Reader(payload.strip_prefix(&PREFIX)?);
        let [flags] = reader.take()?;
        let page = Page { is_first: flags & FIRST_PAGE != 0, is_last: flags & LAST_PAGE != 0 };
        let heartbeat = Heartbeat {
            is_starting: flags & STARTING != 0,
            epoch: [reader.number()?, reader.number()?, reader.number()?],
            digest: reader.number()?,
            address: if reader.skip_zero() { None } else { Some(reader.address()?) },
            resend: reader.list(MAX_NAMED_NODES, Reader::take)?,
            alive: reader.list(MAX_NAMED_NODES, Reader::take)?,
            page: (flags & PAGE != 0).then_some(page),
            entries: reader.list(MAX_ENTRIES, Reader::entry)?,
            revision: reader.take().map_or(0, u32::from_be_bytes),
        };
        heartbeat.entries.is_sorted_by(|(vip, _), (next_vip, _)| vip < next_vip).then_some(heartbeat)
    }
}

fn flag(is_set: bool, bit: u8) -> u8 {
    if is_set { bit } else { 0 }
}

fn write_address(frame: &mut Vec<u8>, address: Option<IpAddr>) {
    match address {
        None => frame.push(0),
        Some(IpAddr::V4(address)) => frame.extend([4].into_iter().chain(address.octets())),
        Some(IpAddr::V6(address)) => frame.extend([16].into_iter().chain(address.octets())),
    }
}

fn write_claim(frame: &mut Vec<u8>, claim: Option<Claim>) {
    let Some(claim) = claim else {
        frame.push(0);
        return;
    };
    frame.push(claim.stage as u8 | flag(claim.is_fit, FIT) | flag(claim.is_in_demand, IN_DEMAND));
    frame.extend(claim.since.to_be_bytes());
    frame.extend(claim.revision.to_be_bytes());
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*bytes)
    }

    /// Consumes the next byte if it is 0, which is the length of a missing address. Returns true if it was.
    fn skip_zero(&mut self) -> bool {
        let Some(rest) = self.0.strip_prefix(&[0]) else { return false };
        self.0 = rest;
        true
    }

    fn number(&mut self) -> Option<u64> {
        self.take().map(u64::from_be_bytes)
    }

    fn address(&mut self) -> Option<IpAddr> {
        match self.take()? {
            [4] => self.take::<4>().map(IpAddr::from),
            [16] => self.take::<16>().map(IpAddr::from),
            _ => None,
        }
    }

    /// Reads a count of at most `limit`, and then that many items.
    fn list<T>(&mut self, limit: usize, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let [count] = self.take()?;
        if usize::from(count) > limit {
            return None;
        }
        (0..count).map(|_| item(self)).collect()
    }

    fn entry(&mut self) -> Option<(IpAddr, Option<Claim>)> {
        let vip = self.address()?;
        let [flags] = self.take()?;
        let stage = match flags & STAGE {
            0 => return Some((vip, None)),
            1 => Stage::Yielded,
            2 => Stage::Pending,
            _ => Stage::Active,
        };
        let claim = Claim {
            stage,
            is_fit: flags & FIT != 0,
            is_in_demand: flags & IN_DEMAND != 0,
            since: u32::from_be_bytes(self.take()?),
            revision: u32::from_be_bytes(self.take()?),
        };
        Some((vip, Some(claim)))
    }
}
