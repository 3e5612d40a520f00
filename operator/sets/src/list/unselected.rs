//! Recognises a country or AS database that is read as a plain list. All of its rows together are most of the Internet.

use std::collections::BTreeSet;

use sluice_address_set::AddressSet;

use super::origin_table;
use crate::coverage::ipv4_addresses;

/// A long text is judged by this many pieces, because it may be sorted by country.
const PIECES: usize = 16;
const PIECE_BYTES: usize = 4096;
/// A list with fewer IPv4 addresses than one /16, such as DShield's twenty /24 networks, describes no country.
const MIN_IPV4_ADDRESSES: u64 = 1 << 16;

/// `addresses` are those of all rows. A small list or one of mostly single addresses is a block list, whose countries are only remarks.
pub fn is_database(text: &[u8], is_json: bool, columns: &[String], addresses: &AddressSet) -> bool {
    let hosts = addresses.iter().filter(|net| net.prefix_len() == net.max_prefix_len()).count();
    let has_mostly_hosts = 2 * hosts > addresses.len();
    let is_small = addresses.v6().is_empty() && ipv4_addresses(addresses) < MIN_IPV4_ADDRESSES;
    if has_mostly_hosts || is_small {
        return false;
    }
    if is_json { json_has_origins(text) } else { table_has_origins(text, columns) }
}

/// Returns a short text whole, and evenly spaced samples of a long one.
fn pieces(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    if text.len() <= PIECES * PIECE_BYTES {
        text.chunks(PIECES * PIECE_BYTES).step_by(1)
    } else {
        text.chunks(PIECE_BYTES).step_by(text.len() / PIECE_BYTES / PIECES)
    }
}

fn table_has_origins(text: &[u8], columns: &[String]) -> bool {
    let mut sample = Vec::new();
    for (index, piece) in pieces(text).enumerate() {
        // A piece may begin and end in the middle of a line.
        let cut_lines = if index == 0 { 0 } else { 1 };
        let is_whole_text = piece.len() == text.len();
        for line in piece.split_inclusive(|byte| *byte == b'\n').skip(cut_lines) {
            if line.ends_with(b"\n") || is_whole_text {
                sample.extend_from_slice(line);
            }
        }
    }
    let Ok(parsed) = origin_table::read(&sample, columns, u32::MAX) else { return false };
    // A bare number beside a network is more often a count than an AS.
    let mentions_systems = || {
        let sample = String::from_utf8_lossy(&sample).to_lowercase();
        sample
            .split(|char: char| !char.is_ascii_alphabetic())
            .any(|word| ["as", "asn", "autonomous"].contains(&word))
    };
    parsed.list.databases.iter().any(|database| {
        database.countries.len() > 1
            || (database.asns.len() > 1 && (database.has_as_names() || mentions_systems()))
    })
}

/// Looks for a key of a country or an AS with two different values.
fn json_has_origins(text: &[u8]) -> bool {
    let mut pairs = BTreeSet::new();
    for piece in pieces(text) {
        let piece = String::from_utf8_lossy(piece).to_lowercase();
        let mut words: Vec<&str> = piece.split(['"', ':', ',', '}']).map(str::trim).collect();
        // The last word may be cut short.
        words.pop();
        words.retain(|word| !word.is_empty());
        let origins = words.array_windows().filter(|[key, _]| key.starts_with("country") || *key == "asn");
        pairs.extend(origins.map(|&[key, value]| (key.to_owned(), value.to_owned())));
    }
    let keys: BTreeSet<&String> = pairs.iter().map(|(key, _)| key).collect();
    // More pairs than keys means that a key has several values.
    keys.len() < pairs.len()
}
