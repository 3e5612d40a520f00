//! Splits a set into content-addressed shards by extendible hashing.
//!
//! The leading bits of a prefix's hash select its shard. A shard with more than [`SHARD_PREFIXES`] is split
//! by the next bit. The sharding therefore depends only on the contents. Adding or removing a prefix changes
//! one shard, and may split it or merge it with its sibling.

use std::net::IpAddr;

use bytes::Bytes;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_plan::Hash;

use crate::set::weight;
use crate::{AddressSet, CorruptShard, MAX_PREFIXES, SHARD_PREFIXES};

/// Lists a set's shards, in the order of their hash ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub shards: Vec<Hash>,
    /// Number of prefixes of each family.
    pub v4: u32,
    pub v6: u32,
}

/// A sorted subset of a set's prefixes, with IPv4 first. Each is encoded as its length and the significant
/// bytes of its address. IPv6 lengths are offset by 64.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub hash: Hash,
    pub bytes: Bytes,
}

/// A prefix with its [`place`] in the hash space. These values sort by their place.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Placed {
    pub place: u64,
    pub net: IpNet,
}

impl Placed {
    pub fn of(net: IpNet) -> Placed {
        Placed { place: place(net), net }
    }
}

/// The encoded size of the longest IPv4 prefix.
const MAX_IPV4_BYTES: usize = 5;
/// The offset that is added to the length of an IPv6 prefix.
const IPV6_LENGTH_OFFSET: u8 = 64;

impl Manifest {
    /// Returns the canonical encoding, which [`Manifest::hash`] covers.
    pub fn encode(&self) -> Vec<u8> {
        sluice_plan::encode(self)
    }

    /// Returns the hash that identifies the set.
    pub fn hash(&self) -> Hash {
        Hash::of(&self.encode())
    }

    /// See [`AddressSet::weight`].
    pub fn weight(&self) -> u64 {
        weight(self.v4.into(), self.v6.into())
    }

    pub fn decode(bytes: &[u8]) -> Result<Manifest, CorruptShard> {
        let manifest: Manifest =
            sluice_plan::decode(bytes).map_err(|error| CorruptShard::Manifest(error.to_string()))?;
        if manifest.encode() != bytes {
            return Err(CorruptShard::Manifest("its encoding is not the canonical one".into()));
        }
        let prefixes = u64::from(manifest.v4) + u64::from(manifest.v6);
        if prefixes > MAX_PREFIXES as u64 {
            return Err(CorruptShard::TooLarge { actual: prefixes, limit: MAX_PREFIXES });
        }
        Ok(manifest)
    }
}

impl AddressSet {
    /// Splits the set into shards. Equal sets give byte-identical shards.
    pub fn shards(&self) -> (Manifest, Vec<Shard>) {
        let mut placed: Vec<Placed> = self.iter().map(Placed::of).collect();
        placed.sort_unstable();
        let mut shards = Vec::new();
        if !placed.is_empty() {
            split(&mut placed, 0, &mut shards);
        }
        (self.manifest(&shards), shards)
    }

    pub(crate) fn manifest(&self, shards: &[Shard]) -> Manifest {
        Manifest {
            shards: shards.iter().map(|shard| shard.hash).collect(),
            v4: self.v4().len() as u32,
            v6: self.v6().len() as u32,
        }
    }

    /// Rebuilds the set of a manifest. `shard` returns the bytes of each shard.
    ///
    /// # Errors
    /// A shard is missing or invalid, or [`AddressSet::shards`] of the result gives a different manifest.
    pub fn from_shards<B: AsRef<[u8]>>(
        manifest: &Manifest,
        mut shard: impl FnMut(Hash) -> Option<B>,
    ) -> Result<AddressSet, CorruptShard> {
        let mut nets = Vec::with_capacity(manifest.v4 as usize + manifest.v6 as usize);
        for &hash in &manifest.shards {
            let bytes = shard(hash).ok_or(CorruptShard::Missing(hash))?;
            read(bytes.as_ref(), &mut nets).ok_or(CorruptShard::Shard(hash))?;
        }
        let set = AddressSet::collect(nets);
        // Shards are content-addressed, so an equal manifest proves that this is the same set.
        let (rebuilt_manifest, _) = set.shards();
        if rebuilt_manifest == *manifest { Ok(set) } else { Err(CorruptShard::NotCanonical) }
    }
}

/// Returns a truncated SHA-256 hash of the prefix, so that a list's author cannot force many prefixes into
/// one shard.
pub fn place(net: IpNet) -> u64 {
    // The input is the address, followed by one byte for the length.
    let mut bytes = [0; 17];
    let length = match net.network() {
        IpAddr::V4(address) => {
            bytes[..4].copy_from_slice(&address.octets());
            4
        }
        IpAddr::V6(address) => {
            bytes[..16].copy_from_slice(&address.octets());
            16
        }
    };
    bytes[length] = net.prefix_len();
    let hash = Hash::of(&bytes[..=length]);
    u64::from_be_bytes(*hash.0.first_chunk().expect("a hash has 32 bytes"))
}

/// Appends the shards of these prefixes to `shards`. The places must be sorted and share their first `depth` bits.
pub fn split(placed: &mut [Placed], depth: u32, shards: &mut Vec<Shard>) {
    if placed.len() <= SHARD_PREFIXES || depth == u64::BITS {
        placed.sort_unstable_by_key(|prefix| prefix.net);
        let mut bytes = Vec::with_capacity(placed.len() * MAX_IPV4_BYTES);
        for prefix in placed {
            write(prefix.net, &mut bytes);
        }
        shards.push(Shard { hash: Hash::of(&bytes), bytes: bytes.into() });
        return;
    }
    let (zeros, ones) = placed.split_at_mut(placed.partition_point(|prefix| !is_one(prefix.place, depth)));
    split(zeros, depth + 1, shards);
    split(ones, depth + 1, shards);
}

/// Whether the hash has a 1 at bit `depth`, counted from the most significant bit.
pub fn is_one(place: u64, depth: u32) -> bool {
    place >> (u64::BITS - 1 - depth) & 1 != 0
}

pub fn write(net: IpNet, bytes: &mut Vec<u8>) {
    let address_bytes = usize::from(net.prefix_len().div_ceil(8));
    match net {
        IpNet::V4(net) => {
            bytes.push(net.prefix_len());
            bytes.extend(&net.network().octets()[..address_bytes]);
        }
        IpNet::V6(net) => {
            bytes.push(IPV6_LENGTH_OFFSET + net.prefix_len());
            bytes.extend(&net.network().octets()[..address_bytes]);
        }
    }
}

/// Decodes a shard. Returns `None` if it is truncated or has an invalid prefix.
pub fn read(mut bytes: &[u8], nets: &mut Vec<IpNet>) -> Option<()> {
    while !bytes.is_empty() {
        nets.push(read_next(&mut bytes)?);
    }
    Some(())
}

/// Counts the prefixes of a valid shard, reading only their lengths.
pub fn count(bytes: &[u8]) -> usize {
    let mut at = 0;
    let mut prefixes = 0;
    while let Some(&length) = bytes.get(at) {
        let prefix_length = length.checked_sub(IPV6_LENGTH_OFFSET).unwrap_or(length);
        at += 1 + usize::from(prefix_length.div_ceil(8));
        prefixes += 1;
    }
    prefixes
}

/// Decodes the first prefix, and advances `bytes` past it.
pub fn read_next(bytes: &mut &[u8]) -> Option<IpNet> {
    let (&length, rest) = bytes.split_first()?;
    let length_v6 = length.checked_sub(IPV6_LENGTH_OFFSET);
    let address_bytes = usize::from(length_v6.unwrap_or(length).div_ceil(8));
    let (network, rest) = rest.split_at_checked(address_bytes)?;
    *bytes = rest;
    match length_v6 {
        None => IpNet::new(IpAddr::from(padded::<4>(network)?), length).ok(),
        Some(length) => IpNet::new(IpAddr::from(padded::<16>(network)?), length).ok(),
    }
}

fn padded<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
    let mut padded = [0; N];
    padded.get_mut(..bytes.len())?.copy_from_slice(bytes);
    Some(padded)
}
