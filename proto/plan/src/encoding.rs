//! The canonical bytes of a plan and their hash.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;

use postcard::{DeserializerError, UnexpectedEnd};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// SHA-256.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hash(pub [u8; 32]);

impl Hash {
    pub fn of(bytes: &[u8]) -> Hash {
        let digest = digest(&SHA256, bytes);
        Hash(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// The first 12 hex digits, as status and tables show it.
    pub fn short(&self) -> String {
        hex::encode(&self.0[..6])
    }

    pub fn to_hex(&self) -> String {
        hex::encode(self.0)
    }

    pub fn from_slice(bytes: &[u8]) -> Option<Hash> {
        bytes.try_into().ok().map(Hash)
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

/// Returns a hash of all resources that a node enforces, whatever their order. It checks an update from end to end.
pub fn fleet_hash<'a>(resources: impl IntoIterator<Item = (&'a str, Hash)>) -> Hash {
    let sorted: BTreeMap<&str, Hash> = resources.into_iter().collect();
    Hash::of(&encode(&sorted))
}

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("not a plan of this version: {0}")]
    Postcard(#[from] DeserializerError<UnexpectedEnd, Infallible>),
    #[error("not a plan of this version: {0} bytes follow it")]
    Rest(usize),
    #[error(
        "the plan has section {name:?} in version {version}, which only a newer release of Sluice can read"
    )]
    UnknownSection { name: String, version: u32 },
    #[error("the sections of the plan are empty, repeated or out of order")]
    NotCanonical,
}

/// Returns the canonical encoding, which is version 1 of postcard's wire format.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data into a growing buffer always encodes")
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    if rest.is_empty() { Ok(value) } else { Err(DecodeError::Rest(rest.len())) }
}
