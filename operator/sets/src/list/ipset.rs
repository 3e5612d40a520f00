//! Reads the output of `ipset save`.

use std::collections::BTreeMap;

use super::collector::Collector;
use super::entry::Entry;
use super::lines::{self, Line};
use super::parsed::ParsedList;
use crate::error::{ListError, quote};

pub fn is_command(line: &str) -> bool {
    matches!(line.split_whitespace().next(), Some("create" | "flush" | "add" | "-N" | "-A"))
        && line.contains(' ')
}

pub fn read(text: &[u8], mut collector: Collector) -> Result<ParsedList, ListError> {
    // An ipset holds one family, so a list may consist of one set for IPv4 and one for IPv6.
    let mut v4_set: Option<String> = None;
    let mut v6_set: Option<String> = None;
    // The members of a set with a netmask are networks, written without their length.
    let mut netmasks = BTreeMap::new();
    for Line { number, text, .. } in lines::with_content(text) {
        let error = |problem: &str| Err(ListError::at(number, &text, problem));
        // Options follow the entry, and the last of them may be a quoted comment.
        let words: Vec<&str> = text.split('"').next().unwrap_or_default().split_whitespace().collect();
        let (name, member, options) = match words[..] {
            ["create" | "-N", name, ref options @ ..] => {
                if options.contains(&"bitmask") {
                    return error(
                        "has a bitmask, which need not be a prefix: use netmask or an ipset of type hash:net",
                    );
                }
                if let Some([_, netmask]) =
                    options.windows(2).find(|pair| matches!(pair[0], "netmask" | "--netmask"))
                {
                    netmasks.insert(name.to_owned(), (*netmask).to_owned());
                }
                continue;
            }
            ["flush", _, ..] | ["COMMIT"] => continue,
            ["add" | "-A", name, member, ref options @ ..] => (name, member, options),
            _ => return error("is not a line of ipset save: write create or add lines only"),
        };
        if member.contains(',') {
            return error(
                "has a port, an interface or a second address: use an ipset of type hash:ip or hash:net",
            );
        }
        if options.contains(&"nomatch") {
            return error("is an exception: remove the line and write the prefix in spec.except");
        }
        let is_bare_address = !member.contains(['/', '-']);
        let entry = match netmasks.get(name) {
            Some(netmask) if is_bare_address => Entry::require(number, &format!("{member}/{netmask}")),
            _ => Entry::require(number, member),
        };
        let Ok(entry) = entry else {
            collector.add_or_skip(entry)?;
            continue;
        };
        let family_set = if member.contains(':') { &mut v6_set } else { &mut v4_set };
        let first_name = family_set.get_or_insert_with(|| name.to_owned());
        if first_name != name {
            let first = quote(first_name);
            return error(&format!(
                "belongs to another ipset than {first}: save one set with ipset save {first}"
            ));
        }
        collector.add(entry);
    }
    collector.finish()
}
