//! Finds the entry among the fields of one JSON object. Keys are compared in lower case, without `_` and `-`.

use serde_json::Value;

/// Keys whose value holds further entries.
#[rustfmt::skip]
pub const LIST_KEYS: [&str; 14] = [
    "prefixes", "ipv4prefixes", "ipv6prefixes", "addresses", "ipv4addresses", "ipv6addresses", "cidrs", "ipv4cidrs",
    "ipv6cidrs", "ips", "networks", "ranges", "data", "result",
];
/// Keys with an entry. Only the first group that an object has counts: next to `ip`, `network` describes the address.
const ENTRY_KEYS: [&[&str]; 4] = [
    &["cidr"],
    &["ipprefix", "ipv4prefix", "ipv6prefix"],
    &["ip", "ipaddress", "address", "ipv4", "ipv6"],
    &["prefix", "network", "subnet", "range", "iprange"],
];
/// Keys whose value is the prefix length or netmask of a bare address.
const LENGTH_KEYS: [&str; 5] = ["mask", "netmask", "prefixlength", "prefixlen", "masklen"];

#[derive(Default)]
pub struct Record {
    /// Each with the index of its key's group.
    pub entries: Vec<(usize, String)>,
    length: Option<String>,
    pub has_list: bool,
    /// Spamhaus's closing line, which has the number of `records` before it.
    pub is_metadata: bool,
    pub records: Option<u64>,
}

fn group(key: &str) -> Option<usize> {
    ENTRY_KEYS.iter().position(|keys| keys.contains(&key))
}

impl Record {
    pub fn wants(key: &str) -> bool {
        matches!(key, "type" | "records") || LENGTH_KEYS.contains(&key) || group(key).is_some()
    }

    pub fn set(&mut self, key: &str, value: Value) {
        match (key, group(key), value) {
            ("type", _, value) => self.is_metadata = value == "metadata",
            ("records", _, value) => self.records = value.as_u64(),
            ("cidr" | "prefix", _, Value::Number(length)) | (_, None, Value::Number(length)) => {
                self.length = Some(length.to_string());
            }
            (_, None, Value::String(length)) => self.length = Some(length),
            (_, Some(group), Value::String(entry)) => self.entries.push((group, entry)),
            _ => {}
        }
    }

    pub fn into_entries(self) -> Result<Vec<String>, &'static str> {
        let Record { entries, length, has_list, .. } = self;
        let best = entries.iter().map(|(group, _)| *group).min();
        if best.is_none() && !has_list {
            return Err("a JSON object has no address: write it under the key cidr, ip, prefix or network");
        }
        let complete = |(_, entry): (usize, String)| match &length {
            Some(length) if !entry.contains('/') => format!("{entry}/{length}"),
            _ => entry,
        };
        Ok(entries.into_iter().filter(|(group, _)| Some(*group) == best).map(complete).collect())
    }
}
