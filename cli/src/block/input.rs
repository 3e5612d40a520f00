//! Collects the addresses of `block` and `unblock` from the command line, files and standard input.

use std::collections::HashSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use ipnet::IpNet;
use sluice_crds::printable;
use sluice_source::directory::read_limited;

use super::parts::MAX_BLOCKS;
use crate::args::parse_block_address;

/// Returns each address once, in the order of its first appearance.
///
/// # Errors
/// A file is unreadable or has an invalid line, or the files leave the command with no address or too many.
pub fn addresses(named: &[IpNet], files: &[PathBuf]) -> anyhow::Result<Vec<IpNet>> {
    let mut all = named.to_vec();
    for path in files {
        let name = if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() };
        all.extend(read(path).with_context(|| format!("cannot read the addresses of {name}"))?);
    }
    let mut seen = HashSet::new();
    all.retain(|prefix| seen.insert(*prefix));
    if !files.is_empty() {
        ensure!(!all.is_empty(), "the input has no address, so nothing was changed");
        ensure!(
            all.len() <= MAX_BLOCKS,
            "the input has {} addresses, but the block list holds {MAX_BLOCKS}: put long lists into an \
             XdpAddressSet with files, configMaps or feeds",
            all.len()
        );
    }
    Ok(all)
}

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

fn read(path: &Path) -> anyhow::Result<Vec<IpNet>> {
    let text = if is_stdin(path) { read_limited(std::io::stdin()) } else { read_limited(File::open(path)?) };
    parse(&text.map_err(|error| anyhow!("{error}"))?)
}

/// A comment starts with `#` or `;`.
fn parse(text: &str) -> anyhow::Result<Vec<IpNet>> {
    let mut found = Vec::new();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let address = line.split(['#', ';']).next().unwrap_or_default().trim();
        if !address.is_empty() {
            let prefix = parse_block_address(address);
            found.push(prefix.map_err(|error| anyhow!("line {}: {}", index + 1, printable(&error)))?);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file(named: &[IpNet], text: &str) -> Result<Vec<String>, String> {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("list.txt");
        std::fs::write(&path, text).unwrap();
        let found = addresses(named, &[path]).map_err(|error| format!("{error:#}"))?;
        Ok(found.iter().map(IpNet::to_string).collect())
    }

    #[test]
    fn comments_empty_lines_and_repeated_addresses_are_skipped() {
        let text = "# scanners\r\n\r\n 198.51.100.0/24 ; a note\r\n::ffff:192.0.2.7\n2001:db8::1 # another";
        let found = with_file(&["192.0.2.7/32".parse().unwrap()], text).unwrap();
        assert_eq!(found, ["192.0.2.7/32", "198.51.100.0/24", "2001:db8::1/128"]);
    }

    #[test]
    fn an_invalid_empty_or_overlong_list_is_refused() {
        let long: String = (0..=MAX_BLOCKS)
            .map(|host| format!("2001:db8::{:x}:{:x}\n", host >> 16, host & 0xffff))
            .collect();
        for (text, words) in [
            ("192.0.2.7\n192.0.2.8 192.0.2.9\n", "list.txt: line 2: "),
            ("# none\n", "has no address"),
            (long.as_str(), "has 100001 addresses"),
        ] {
            let error = with_file(&[], text).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
