//! The store's format version, value encoding and errors.

use std::convert::Infallible;

use postcard::{DeserializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The format version of the tables and log entries. Increment it when a release writes data that the previous one cannot read. A
/// file without a version has format 1.
pub const FORMAT: u32 = 1;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("its format is {actual}, but this release reads {FORMAT}")]
    Later { actual: u32 },
    #[error(transparent)]
    Redb(Box<redb::Error>),
    #[error("cannot decode {key}: {source}")]
    Decode { key: String, source: DeserializerError<UnexpectedEnd, Infallible> },
}

impl<E: Into<redb::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        Error::Redb(Box::new(error.into()))
    }
}

pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data into a growing buffer always encodes")
}

pub fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, Error> {
    postcard::from_bytes(bytes).map_err(|source| Error::Decode { key: key.to_owned(), source })
}
