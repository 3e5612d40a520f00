//! Finds the entry among the fields of one JSON object. Keys are compared in lower case, without `_` and `-`.

use serde_json::Value;

use crate::list::entry::Entry;
use crate::list::role::Role;

/// Keys whose value holds further entries.
#[rustfmt::skip]
pub const LIST_KEYS: [&str; 18] = [
    "prefixes", "ipv4prefixes", "ipv6prefixes", "addresses", "ipv4addresses", "ipv6addresses", "cidrs", "ipv4cidrs",
    "ipv6cidrs", "ips", "networks", "ranges", "data", "result", "addressprefixes", "ipranges", "prefixesipv4",
    "prefixesipv6",
];
/// Keys under which Azure, Oracle Cloud, Atlassian and ipverse nest their lists. Other files use them for other things.
pub const CONTAINER_KEYS: [&str; 5] = ["values", "properties", "regions", "items", "subnets"];
/// Keys with an entry. Only the first group that an object has counts: next to `ip`, `network` describes the address.
const ENTRY_KEYS: [&[&str]; 4] = [
    &["cidr"],
    &["ipprefix", "ipv4prefix", "ipv6prefix"],
    &["ip", "ipaddress", "address", "ipv4", "ipv6"],
    &["prefix", "network", "subnet", "range", "iprange"],
];
/// Keys whose value is the prefix length or netmask of a bare address.
const LENGTH_KEYS: [&str; 5] = ["mask", "netmask", "prefixlength", "prefixlen", "masklen"];

/// Addresses, with the key under which they stand.
type Others = Vec<(String, Vec<Entry>)>;

#[derive(Default)]
pub struct Record {
    entries: Vec<Candidate>,
    length: Option<String>,
    others: Others,
    pub has_list: bool,
    /// Spamhaus's closing line, which has the number of `records` before it.
    pub is_metadata: bool,
    pub records: Option<u64>,
}

/// A text under one of the [`ENTRY_KEYS`].
struct Candidate {
    /// The index of its key's group.
    group: usize,
    key: String,
    text: String,
}

pub fn normalize(key: &str) -> String {
    key.replace(['_', '-'], "").to_lowercase()
}

fn group(name: &str) -> Option<usize> {
    ENTRY_KEYS.iter().position(|keys| keys.contains(&name))
}

impl Record {
    /// Whether [`Record::set`] uses the value of this normalized key.
    pub fn wants(name: &str) -> bool {
        matches!(name, "type" | "records" | "servicearea")
            || LENGTH_KEYS.contains(&name)
            || Record::is_entry_key(name)
    }

    pub fn is_entry_key(name: &str) -> bool {
        group(name).is_some()
    }

    pub fn has_entry(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Returns the role of the key that holds the entry.
    pub fn role(&self) -> Option<Role> {
        let best = self.entries.iter().min_by_key(|candidate| candidate.group)?;
        Some(Role::of(&best.key))
    }

    pub fn is_empty(&self) -> bool {
        !self.has_entry() && !self.has_list && self.others.is_empty()
    }

    /// `name` is the normalized `key`.
    pub fn set(&mut self, name: &str, key: String, value: Value) {
        match (name, group(name), value) {
            ("type", _, value) => self.is_metadata = value == "metadata",
            ("records", _, value) => self.records = value.as_u64(),
            // An endpoint set of Microsoft 365 may have only host names.
            ("servicearea", ..) => self.has_list = true,
            // Apart from the keys above, only the `LENGTH_KEYS` have no group.
            ("cidr" | "prefix", _, Value::Number(length)) | (_, None, Value::Number(length)) => {
                self.length = Some(length.to_string());
            }
            (_, None, Value::String(length)) => self.length = Some(length),
            (_, Some(group), Value::String(text)) => self.entries.push(Candidate { group, key, text }),
            _ => {}
        }
    }

    pub fn set_aside(&mut self, key: String, addresses: Vec<Entry>) {
        if !addresses.is_empty() {
            self.others.push((key, addresses));
        }
    }

    /// Returns the entries, and the other addresses. Omits those that overlap an entry, such as its network or its gateway.
    pub fn into_entries(self) -> (Vec<String>, Others) {
        let Record { entries, length, mut others, .. } = self;
        let best_group = entries.iter().map(|candidate| candidate.group).min();
        let mut texts = Vec::new();
        for Candidate { group, key, text } in entries {
            if Some(group) != best_group {
                others.push((key, Entry::parse(&text).into_iter().collect()));
                continue;
            }
            match &length {
                Some(length) if !text.contains('/') => texts.push(format!("{text}/{length}")),
                _ => texts.push(text),
            }
        }

        others.retain_mut(|(_, addresses)| {
            let entries: Vec<Entry> = texts.iter().filter_map(|text| Entry::parse(text)).collect();
            addresses.retain(|other| !entries.iter().any(|entry| entry.overlaps(*other)));
            !addresses.is_empty()
        });
        (texts, others)
    }
}
