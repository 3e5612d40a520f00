//! Unpacks gzip files and the tar archives in which MaxMind publishes its databases.

use std::borrow::Cow;
use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

use crate::error::ListError;

/// Returns other input unchanged. A few packed bytes can stand for gigabytes, so it stops after `limit` bytes.
///
/// # Errors
/// The input is damaged, unpacks to more than `limit` bytes, or is an archive without exactly one database.
pub fn unpack(bytes: &[u8], limit: u64) -> Result<Cow<'_, [u8]>, ListError> {
    let mut bytes = Cow::Borrowed(bytes);
    if bytes.starts_with(b"\x1f\x8b") {
        let mut unpacked = Vec::new();
        MultiGzDecoder::new(&*bytes)
            .take(limit.saturating_add(1))
            .read_to_end(&mut unpacked)
            .map_err(damaged)?;
        if unpacked.len() as u64 > limit {
            return Err(ListError::TooLarge { limit });
        }
        bytes = Cow::Owned(unpacked);
    }
    if !is_tar(&bytes) {
        return Ok(bytes);
    }
    let mut databases = databases_in(&bytes).map_err(damaged)?;
    if databases.len() != 1 {
        return Err(ListError::Archive);
    }
    Ok(Cow::Owned(databases.remove(0)))
}

/// A tar header begins with a zero-padded name of 100 bytes, and has its signature at offset 257.
fn is_tar(bytes: &[u8]) -> bool {
    matches!(bytes.get(257..263), Some(b"ustar\0" | b"ustar ")) && bytes[..100].contains(&0)
}

fn databases_in(archive: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let mut archive = tar::Archive::new(archive);
    let mut databases = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path_bytes().to_ascii_lowercase();
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        // macOS adds a file `._NAME` with the attributes of each file.
        if entry.header().entry_type().is_file() && name.ends_with(b".mmdb") && !name.starts_with(b"._") {
            let mut database = Vec::new();
            entry.read_to_end(&mut database)?;
            databases.push(database);
        }
    }
    Ok(databases)
}

fn damaged(error: io::Error) -> ListError {
    ListError::Damaged(sluice_crds::printable(&error.to_string()).chars().take(128).collect())
}
