//! Reads the delegation files of the regional internet registries, whose records are
//! `registry|country|type|start|value|date|status`.

use std::net::Ipv4Addr;

use sluice_policy::Origin;

use super::entry::{Entry, Range};
use super::lines::{self, Line};
use crate::address_list::AddressList;
use crate::database::Builder;
use crate::error::ListError;

const REGISTRIES: [&str; 7] = ["afrinic", "apnic", "arin", "iana", "lacnic", "ripencc", "nro"];

/// Whether this is a record, or the version line, which has the registry in its second field.
pub fn is_line(line: &str) -> bool {
    let has_enough_fields = line.matches('|').count() >= 5;
    has_enough_fields && line.split('|').take(2).any(|field| REGISTRIES.contains(&field))
}

pub fn read(text: &[u8]) -> Result<AddressList, ListError> {
    let mut database = Builder::default();
    // The line of the version record, and the number of records that it announces.
    let mut announced = None;
    let mut record_count = 0;
    for Line { number, text, .. } in lines::with_content(text) {
        let fields: Vec<&str> = text.splitn(8, '|').collect();
        let invalid = || {
            let problem = "is not a delegation record: write registry|country|type|start|value|date|status";
            ListError::at(number, &text, problem)
        };
        match fields[..] {
            [_version, registry, _serial, records, ..] if REGISTRIES.contains(&registry) => {
                announced = Some((number, records.parse::<u64>().map_err(|_| invalid())?));
            }
            [_registry, _, _family, _, _count, "summary", ..] => {}
            // AS numbers and unassigned addresses only count towards the announced number of records.
            [_registry, _country, "asn", _start, _value, _date, _, ..]
            | [
                _registry,
                _country,
                _,
                _start,
                _value,
                _date,
                "available" | "reserved" | "ianapool" | "ietf",
                ..,
            ] => {
                record_count += 1;
            }
            [_registry, country, family, start, value, _date, "allocated" | "assigned", ..]
                if is_country(country) =>
            {
                record_count += 1;
                let entry = entry(family, start, value).ok_or_else(invalid)?;
                let country = if country.is_empty() { None } else { Some(country.to_owned()) };
                let origin = database.intern(Origin { country, ..Origin::default() })?;
                database.add(entry.ends(), origin)?;
            }
            _ => return Err(invalid()),
        }
    }
    if let Some((line, announced_count)) = announced
        && record_count < announced_count
    {
        return Err(ListError::NotWhole { line, named: announced_count, actual: record_count });
    }
    Ok(database.finish().into())
}

fn is_country(code: &str) -> bool {
    matches!(code.len(), 0 | 2) && code.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// `value` is a number of addresses for IPv4, not always a power of two, and a prefix length for IPv6.
fn entry(family: &str, start: &str, value: &str) -> Option<Entry> {
    match family {
        "ipv4" => {
            let first: Ipv4Addr = start.parse().ok()?;
            let count: u32 = value.parse().ok()?;
            let last = first.to_bits().checked_add(count.checked_sub(1)?)?;
            Range::new(first.into(), Ipv4Addr::from_bits(last).into()).map(Entry::Range)
        }
        "ipv6" => format!("{start}/{value}").parse().ok().map(|net| Entry::Prefix(ipnet::IpNet::V6(net))),
        _ => None,
    }
}
