//! Reads and decompresses a response body, up to a size limit.

use std::io::Read;

use flate2::read::MultiGzDecoder;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};

use crate::error::FetchError;

const GZIP: &[u8] = &[0x1f, 0x8b];
/// A server may compress a gzip file again for the transfer.
const MAX_GZIP_LAYERS: usize = 2;

/// Returns the whole body, unpacked if it is gzip.
pub async fn read(mut body: Incoming, limit: u64) -> Result<Vec<u8>, FetchError> {
    if body.size_hint().lower() > limit {
        return Err(FetchError::TooLarge { limit });
    }
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        if bytes.len() as u64 + data.len() as u64 > limit {
            return Err(FetchError::TooLarge { limit });
        }
        bytes.extend_from_slice(&data);
    }
    for _ in 0..MAX_GZIP_LAYERS {
        if bytes.starts_with(GZIP) {
            bytes = unpack(&bytes, limit)?;
        }
    }
    Ok(bytes)
}

/// Decompresses gzip. It stops at `limit`, because a small input can expand to gigabytes.
///
/// # Errors
/// The input is not valid gzip, or expands to more than `limit` bytes.
pub fn unpack(bytes: &[u8], limit: u64) -> Result<Vec<u8>, FetchError> {
    let mut unpacked = Vec::new();
    let read = MultiGzDecoder::new(bytes).take(limit + 1).read_to_end(&mut unpacked);
    read.map_err(|error| FetchError::Gzip(error.to_string()))?;
    if unpacked.len() as u64 > limit { Err(FetchError::TooLarge { limit }) } else { Ok(unpacked) }
}
