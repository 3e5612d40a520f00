//! Compresses bytes against a base. No I/O.
//!
//! Node classes have nearly equal plans, and an edit changes little. Those repetitions are too far apart for deflate, so repeated
//! chunks first become references.

use std::collections::HashMap;
use std::io::Read;

use anyhow::{Context, ensure};
use fastcdc::v2020::FastCDC;
use flate2::Compression;
use flate2::read::{ZlibDecoder, ZlibEncoder};
use sluice_raft::Bytes;

/// The limit of the uncompressed size.
pub const MAX_BYTES: usize = 192 << 20;
const ZLIB_LEVEL: u32 = 3;

/// The new chunks, and the offset and length of each piece of the output. Offsets run through the base and then the new chunks.
type Recipe = (Bytes, Vec<(usize, usize)>);

/// Cuts the bytes into content-defined chunks, and returns each with its offset.
fn chunks(bytes: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let min_chunk_bytes = 256;
    let average_chunk_bytes = 1024;
    let max_chunk_bytes = 8192;
    let chunker = FastCDC::new(bytes, min_chunk_bytes, average_chunk_bytes, max_chunk_bytes);
    chunker.map(|chunk| (&bytes[chunk.offset..chunk.offset + chunk.length], chunk.offset))
}

pub fn encode(base: &[u8], contents: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut offsets: HashMap<&[u8], usize> = chunks(base).collect();
    let mut new = Vec::new();
    let mut pieces = Vec::<(usize, usize)>::new();
    for (chunk, _) in chunks(contents) {
        let offset = *offsets.entry(chunk).or_insert_with(|| {
            new.extend_from_slice(chunk);
            base.len() + new.len() - chunk.len()
        });
        // If the bytes after the last piece equal this chunk, that piece grows instead.
        match pieces.last_mut() {
            Some((start, length)) if tail(base, &new, *start)[*length..].starts_with(chunk) => {
                *length += chunk.len()
            }
            _ => pieces.push((offset, chunk.len())),
        }
    }

    let recipe = sluice_plan::encode::<Recipe>(&(new.into(), pieces));
    let mut compressed = Vec::new();
    ZlibEncoder::new(&recipe[..], Compression::new(ZLIB_LEVEL)).read_to_end(&mut compressed)?;
    Ok(compressed)
}

pub fn decode(base: &[u8], compressed: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut recipe = Vec::new();
    ZlibDecoder::new(compressed).take(MAX_BYTES as u64).read_to_end(&mut recipe)?;
    expand(base, &recipe)
}

/// Resolves the references of an uncompressed recipe.
pub fn expand(base: &[u8], recipe: &[u8]) -> anyhow::Result<Vec<u8>> {
    let (new, pieces) = sluice_plan::decode::<Recipe>(recipe)?;
    let mut contents = Vec::new();
    for (offset, length) in pieces {
        let piece = tail(base, &new, offset).get(..length).context("a reference is out of range")?;
        contents.extend_from_slice(piece);
        ensure!(contents.len() <= MAX_BYTES, "it expands to more than {} MiB", MAX_BYTES >> 20);
    }
    Ok(contents)
}

/// Returns the rest of the buffer that contains `offset`.
fn tail<'a>(base: &'a [u8], new: &'a [u8], offset: usize) -> &'a [u8] {
    match offset.checked_sub(base.len()) {
        Some(offset_in_new) => new.get(offset_in_new..).unwrap_or_default(),
        None => &base[offset..],
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn noise(random: &mut StdRng, length: usize) -> Vec<u8> {
        (0..length).map(|_| random.random()).collect()
    }

    #[test]
    fn distant_repetitions_and_edits_cost_little() {
        let base = noise(&mut StdRng::seed_from_u64(1), 100_000).repeat(10);
        assert!(encode(&[], &base).unwrap().len() < 110_000);
        let edited = [&base[..350_000], b"edit", &base[350_000..]].concat();
        assert!(encode(&base, &edited).unwrap().len() < 5_000);
    }

    #[test]
    fn random_edits_round_trip() {
        let (mut random, mut base) = (StdRng::seed_from_u64(2), Vec::new());
        for _ in 0..100 {
            let [end, start, length] =
                [base.len(), base.len(), 5_000].map(|most| random.random_range(0..=most));
            let mut contents = [&base[..end], &noise(&mut random, length).repeat(2), &base[start..]].concat();
            contents.truncate(50_000);
            assert_eq!(decode(&base, &encode(&base, &contents).unwrap()).unwrap(), contents);
            base = contents;
        }
        assert!(decode(&base[1..], &encode(&base, &base).unwrap()).is_err());
    }
}
