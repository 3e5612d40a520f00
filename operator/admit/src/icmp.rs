//! Validates the ICMP entries of a match, and resolves the names of their types.

use sluice_crds::{IcmpFamily as ApiFamily, IcmpMatch as ApiIcmp, IcmpType, MAX_ENTRIES, nearest};
use sluice_policy::{IcmpFamily, IcmpMatch};

use crate::error::Validator;

pub(crate) fn icmp_matches(entries: &[ApiIcmp], path: &str, validator: &mut Validator) -> Vec<IcmpMatch> {
    validator.at_most(entries.len(), MAX_ENTRIES, path);
    validator.parse_each(entries, path, messages).concat()
}

/// Returns one match for each family of the entry.
fn messages(entry: &ApiIcmp) -> Result<Vec<IcmpMatch>, String> {
    let icmp_type = match &entry.icmp_type {
        Some(IcmpType::Name(name)) => return named_messages(name, entry),
        Some(IcmpType::Number(number)) => Some(*number),
        None if entry.code.is_some() => return Err("code requires type: add type".to_owned()),
        None => None,
    };
    Ok(vec![message(entry.family.unwrap_or_default(), icmp_type, entry.code)])
}

fn named_messages(name: &str, entry: &ApiIcmp) -> Result<Vec<IcmpMatch>, String> {
    let mut messages = Vec::new();
    for family in [ApiFamily::IPv4, ApiFamily::IPv6] {
        if let Some(number) = family.type_number(name)
            && entry.family.is_none_or(|written| written == family)
        {
            messages.push(message(family, Some(number), entry.code));
        }
    }
    if messages.is_empty() {
        return Err(unknown_name(name));
    }
    if messages.len() > 1 && entry.code.is_some() {
        return Err(format!("the codes of {name} differ between IPv4 and IPv6: add family"));
    }
    Ok(messages)
}

fn unknown_name(name: &str) -> String {
    let names = IcmpType::names();
    if names.contains(name) {
        return format!("{name} is a type of the other family: remove family");
    }
    match nearest(name, names) {
        Some(near) => format!("\"{name}\" is not an ICMP type: did you mean {near}?"),
        None => format!(
            "\"{name}\" is not an ICMP type: write a name as in nftables, such as echo-request, or a number from 0 to 255 \
             without quotes"
        ),
    }
}

fn message(family: ApiFamily, icmp_type: Option<u8>, code: Option<u8>) -> IcmpMatch {
    let family = match family {
        ApiFamily::IPv4 => IcmpFamily::V4,
        ApiFamily::IPv6 => IcmpFamily::V6,
    };
    IcmpMatch { family, icmp_type, code }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use sluice_policy::IcmpFamily::{V4, V6};

    use super::*;

    fn resolve(entry: &Value) -> Result<Vec<IcmpMatch>, String> {
        messages(&serde_json::from_value(entry.clone()).unwrap())
    }

    #[test]
    fn a_name_stands_for_each_family_that_has_it() {
        for (entry, expected) in [
            (json!({"type": "echo-request"}), &[(V4, 8), (V6, 128)][..]),
            (json!({"type": "echo-request", "family": "IPv6"}), &[(V6, 128)]),
            (json!({"type": "packet-too-big", "code": 0}), &[(V6, 2)]),
            (json!({"type": "destination-unreachable", "family": "IPv4", "code": 4}), &[(V4, 3)]),
            (json!({"type": 8}), &[(V4, 8)]),
        ] {
            let messages = resolve(&entry).unwrap();
            let types = messages.iter().map(|message| (message.family, message.icmp_type.unwrap()));
            assert_eq!(Vec::from_iter(types), expected, "{entry}");
        }
    }

    #[test]
    fn an_error_says_what_to_write() {
        for (entry, expected) in [
            (json!({"type": "EchoRequest"}), "did you mean echo-request?"),
            (json!({"type": "ping"}), "such as echo-request"),
            (json!({"type": "8"}), "without quotes"),
            (json!({"type": "packet-too-big", "family": "IPv4"}), "remove family"),
            (json!({"type": "destination-unreachable", "code": 4}), "add family"),
        ] {
            let error = resolve(&entry).unwrap_err();
            assert!(error.contains(expected), "{entry}: {error}");
        }
    }
}
