//! Collects the addresses of `block` and `unblock` from the command line, files and standard input.

use std::collections::HashSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use ipnet::IpNet;
use sluice_sets::{UnmergedList, read_unmerged};

use super::parts::MAX_BLOCKS;

/// Leaves room for a full block list with several columns.
const MAX_BYTES: u64 = 32 * MIB;
const MIB: u64 = 1 << 20;

/// Returns each address once, in the order of its first appearance.
///
/// # Errors
/// A file is unreadable or has an invalid line, or the files leave the command with no address or too many.
pub fn addresses(
    from_arguments: &[IpNet],
    files: &[PathBuf],
    columns: &[String],
    allows_wide: bool,
) -> anyhow::Result<Vec<IpNet>> {
    let mut addresses = from_arguments.to_vec();
    for path in files {
        let name = if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() };
        let list = read(path, columns).with_context(|| format!("cannot read the addresses of {name}"))?;
        if let Some(problem) = &list.too_wide {
            ensure!(allows_wide, "{name}: {problem}; nothing was blocked: add --force if you mean it");
        }
        for warning in list.warnings.iter().chain(&list.too_wide) {
            eprintln!("warning: {name}: {}", with_flag_names(warning));
        }
        addresses.extend(list.prefixes);
    }

    let mut seen = HashSet::new();
    addresses.retain(|prefix| seen.insert(*prefix));
    if !files.is_empty() {
        ensure!(!addresses.is_empty(), "the input has no address, so nothing was changed");
        ensure!(
            addresses.len() <= MAX_BLOCKS,
            "the input has {} addresses, but the block list holds {MAX_BLOCKS}: put long lists into an \
             XdpAddressSet with files, configMaps or feeds",
            addresses.len()
        );
    }
    Ok(addresses)
}

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

fn read(path: &Path, columns: &[String]) -> anyhow::Result<UnmergedList> {
    let input: Box<dyn Read> =
        if is_stdin(path) { Box::new(std::io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    input.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() as u64 <= MAX_BYTES,
        "the input has more than the {} MiB allowed: split it",
        MAX_BYTES / MIB
    );
    read_unmerged(&bytes, columns, MAX_BYTES).map_err(|error| anyhow!(with_flag_names(&error)))
}

/// Adapts a message of the list reader, which names a field of an address set where this command has a flag.
fn with_flag_names(message: &str) -> String {
    message.replace("spec.columns", "--columns")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file(named: &[IpNet], text: &str) -> Result<Vec<String>, String> {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("list.txt");
        std::fs::write(&path, text).unwrap();
        let prefixes = addresses(named, &[path], &[], false).map_err(|error| format!("{error:#}"))?;
        Ok(prefixes.iter().map(IpNet::to_string).collect())
    }

    #[test]
    fn comments_empty_lines_and_repeated_addresses_are_skipped() {
        let text = "# scanners\r\n\r\n 198.51.100.0/24 ; a note\r\n::ffff:192.0.2.7\n2001:db8::1 # another";
        let prefixes = with_file(&["192.0.2.7/32".parse().unwrap()], text).unwrap();
        assert_eq!(prefixes, ["192.0.2.7/32", "198.51.100.0/24", "2001:db8::1/128"]);
    }

    #[test]
    fn the_forms_of_address_sets_are_read_without_merging() {
        for (text, expected) in [
            ("create bad hash:net family inet\nadd bad 198.18.0.0/24\n", "198.18.0.0/24"),
            ("198.18.0.0-198.18.0.255\n", "198.18.0.0/24"),
            ("198.18.0.0;198.18.0.255\n", "198.18.0.0/24"),
            ("198.18.0.0/24\t7\n", "198.18.0.0/24"),
            ("network,reason\n198.18.0.0/24,scans\n", "198.18.0.0/24"),
            (r#"[["198.18.0.0", "198.18.0.255"]]"#, "198.18.0.0/24"),
            ("198.19.0.1 # first\r198.18.0.0/24\r", "198.19.0.1/32 198.18.0.0/24"),
            ("192.0.2.7\n192.0.2.8 192.0.2.9\n", "192.0.2.7/32 192.0.2.8/31"),
            ("192.0.2.8\n192.0.2.9\n192.0.2.0/24", "192.0.2.8/32 192.0.2.9/32 192.0.2.0/24"),
        ] {
            assert_eq!(with_file(&[], text).unwrap().join(" "), expected, "{text:?}");
        }
    }

    #[test]
    fn an_invalid_empty_or_overlong_list_is_refused() {
        let long: String = (0..=MAX_BLOCKS)
            .map(|host| format!("2001:db8::{:x}:{:x}\n", host >> 16, host & 0xffff))
            .collect();
        for (text, words) in [
            ("192.0.2.7\n192.0.2.8 192.0.2.90\n", "list.txt: line 2: "),
            ("198.18.0.0;24\n", "line 1: "),
            ("host,attacker\n203.0.113.1,192.0.2.7\n", "--columns"),
            ("198.51.100.7/2\n", "--force"),
            ("198.18.0.0/16,NL\n198.19.0.0/16,GB\n", "--force"),
            ("# none\n", "has no address"),
            (long.as_str(), "has 100001 addresses"),
        ] {
            let error = with_file(&[], text).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
