//! The expiry times of a set's prefixes, with which a node ends timed entries without the operator.
//!
//! A timetable travels like a set, as a [`Manifest`] and shards. Each record of a shard is a time in Unix milliseconds, as eight
//! big-endian bytes, and a prefix. The records are in the order of their times.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_plan::Hash;

use crate::shards::{read_next, write};
use crate::{AddressSet, CorruptShard, Manifest, SHARD_PREFIXES, Shard};

/// A shard ends after one record in 2^9, on average.
const BOUNDARY_BITS: u32 = 9;
/// A time and the longest IPv4 prefix.
const MAX_IPV4_RECORD_BYTES: usize = 13;

/// An address leaves the set when all records that contain it have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timetable(Vec<Record>);

impl Timetable {
    /// `lasting` has the addresses that stay in the set regardless of the `timed` entries.
    pub fn new(timed: &[(i64, IpNet)], lasting: &AddressSet) -> Timetable {
        let mut records = Vec::with_capacity(timed.len());
        for &(expiry, prefix) in timed {
            if lasting.overlap(prefix).is_none() {
                records.push((expiry, prefix));
            } else {
                let expiring = AddressSet::collect([prefix]).without(lasting);
                records.extend(expiring.iter().map(|piece| (expiry, piece)));
            }
        }
        records.sort_unstable();
        records.dedup();
        Timetable(records)
    }

    /// Reads these shards of a timetable. `shard` returns the bytes of each.
    ///
    /// # Errors
    /// A shard is missing, altered or invalid.
    pub fn from_shards<B: AsRef<[u8]>>(
        hashes: &[Hash],
        mut shard: impl FnMut(Hash) -> Option<B>,
    ) -> Result<Timetable, CorruptShard> {
        let mut records = Vec::new();
        for &hash in hashes {
            let bytes = shard(hash).ok_or(CorruptShard::Missing(hash))?;
            if Hash::of(bytes.as_ref()) != hash {
                return Err(CorruptShard::Shard(hash));
            }
            read(bytes.as_ref(), &mut records).ok_or(CorruptShard::Shard(hash))?;
        }
        if records.is_sorted() { Ok(Timetable(records)) } else { Err(CorruptShard::NotCanonical) }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the first expiry time that is later than `after`.
    pub fn next_expiry(&self, after: i64) -> Option<i64> {
        let (_, pending) = self.split(after);
        pending.first().map(|(expiry, _)| *expiry)
    }

    /// Returns the expiry time and the prefix of each record that expires after `now`.
    pub fn pending(&self, now: i64) -> &[(i64, IpNet)] {
        let (_, pending) = self.split(now);
        pending
    }

    /// Returns the time at which the address leaves the set, or `None` if no record contains it.
    pub fn expiry_of(&self, address: IpAddr) -> Option<i64> {
        self.0.iter().rfind(|(_, prefix)| prefix.contains(&address)).map(|(expiry, _)| *expiry)
    }

    /// Gives each record the time of a pending record of `earlier` with the same prefix, if the times differ by at most
    /// `tolerance_ms`.
    #[must_use]
    pub fn aligned_with(mut self, earlier: &Timetable, now: i64, tolerance_ms: i64) -> Timetable {
        let known: BTreeSet<(IpNet, i64)> =
            earlier.pending(now).iter().map(|&(expiry, prefix)| (prefix, expiry)).collect();
        for (expiry, prefix) in &mut self.0 {
            let first = (*prefix, expiry.saturating_sub(tolerance_ms));
            let last = (*prefix, expiry.saturating_add(tolerance_ms));
            let candidates = known.range(first..=last).map(|(_, known_expiry)| *known_expiry);
            if let Some(nearest) = candidates.min_by_key(|known_expiry| known_expiry.abs_diff(*expiry)) {
                *expiry = nearest;
            }
        }
        self.0.sort_unstable();
        self.0.dedup();
        self
    }

    /// Returns the addresses that have left the set at `now`.
    pub fn expired(&self, now: i64) -> AddressSet {
        let addresses = |records: &[Record]| AddressSet::collect(records.iter().map(|(_, prefix)| *prefix));
        let (expired, pending) = self.split(now);
        addresses(expired).without(&addresses(pending))
    }

    /// Splits the timetable into shards. Their boundaries depend on the prefixes, so a new or expired record changes one shard.
    ///
    /// The manifest counts no prefixes, because a timetable takes no room in the kernel.
    pub fn shards(&self) -> (Manifest, Vec<Shard>) {
        let runs = self.0.split_inclusive(|(_, prefix)| ends_shard(*prefix));
        let shards: Vec<Shard> = runs.flat_map(|run| run.chunks(SHARD_PREFIXES)).map(encode).collect();
        (Manifest { shards: shards.iter().map(|shard| shard.hash).collect(), v4: 0, v6: 0 }, shards)
    }

    /// Returns the records that have expired at `now`, and the others.
    fn split(&self, now: i64) -> (&[Record], &[Record]) {
        self.0.split_at(self.0.partition_point(|(expiry, _)| *expiry <= now))
    }
}

/// An expiry time in Unix milliseconds, and its prefix.
type Record = (i64, IpNet);

/// Whether a shard ends after the record of this prefix. A simple Fibonacci hash suffices, because a list's author who chooses
/// the addresses can only change the size of the shards.
fn ends_shard(prefix: IpNet) -> bool {
    let word = match prefix.network() {
        IpAddr::V4(address) => u64::from(address.to_bits()),
        IpAddr::V6(address) => (address.to_bits() >> 64) as u64 ^ address.to_bits() as u64,
    };
    word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - BOUNDARY_BITS) == 0
}

fn encode(records: &[Record]) -> Shard {
    let mut bytes = Vec::with_capacity(records.len() * MAX_IPV4_RECORD_BYTES);
    for (expiry, prefix) in records {
        bytes.extend(expiry.to_be_bytes());
        write(*prefix, &mut bytes);
    }
    Shard { hash: Hash::of(&bytes), bytes: bytes.into() }
}

fn read(mut bytes: &[u8], records: &mut Vec<Record>) -> Option<()> {
    while !bytes.is_empty() {
        let (expiry, rest) = bytes.split_first_chunk()?;
        bytes = rest;
        records.push((i64::from_be_bytes(*expiry), read_next(&mut bytes)?));
    }
    Some(())
}
