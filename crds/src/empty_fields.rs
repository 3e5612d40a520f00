//! Records match fields that are written but empty.
//!
//! An empty field means the same as an absent one, so deleting the last port of a Drop rule makes it drop every port.
//! The typed [`Match`](crate::Match) cannot tell the two apart, so the difference is recorded during deserialization.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::FilterRule;

pub(crate) fn deserialize_rules<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<FilterRule>, D::Error> {
    let rule = |value: Value| {
        let empty_fields = empty_fields(&value["match"]);
        let rule = serde_json::from_value(value).map_err(D::Error::custom)?;
        Ok(FilterRule { empty_fields, ..rule })
    };
    Vec::<Value>::deserialize(input)?.into_iter().map(rule).collect()
}

/// Returns the path of each field of a match that is written but restricts nothing.
fn empty_fields(matches: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    for (name, value) in matches.as_object().into_iter().flatten() {
        // These are the inner lists that are reported on their own if they are empty.
        let parts: &[&str] = match name.as_str() {
            // Either list restricts the addresses, so one of them may be empty.
            "sources" | "destinations" if is_empty(&value["cidrs"]) && is_empty(&value["sets"]) => {
                &["cidrs", "sets"]
            }
            "vlans" => &["outer", "inner"],
            "dns" if !has_no_question(value) => &["names", "types"],
            _ => &[],
        };
        let is_empty_dns = name == "dns" && has_no_question(value) && value["malformed"] != true;
        if is_empty(value) || is_empty_dns {
            paths.push(name.clone());
        }
        let empty_parts = parts.iter().filter(|part| value.get(part).is_some_and(is_empty));
        paths.extend(empty_parts.map(|part| format!("{name}.{part}")));
    }
    paths
}

fn has_no_question(dns: &Value) -> bool {
    is_empty(&dns["names"]) && is_empty(&dns["types"])
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_fields_that_widen_the_match_are_recorded() {
        for (matches, expected) in [
            (json!({"protocols": ["TCP"], "destinationPorts": []}), &["destinationPorts"][..]),
            (json!({"sources": null}), &["sources"]),
            (json!({"sources": {"cidrs": [], "except": ["10.0.0.0/8"]}}), &["sources.cidrs"]),
            (json!({"vlans": {"outer": ["7"], "inner": []}}), &["vlans.inner"]),
            (json!({"sources": {"cidrs": [], "sets": ["bad"], "except": []}}), &[]),
            (json!({"sources": {"except": ["10.0.0.0/8"]}}), &[]),
            (json!({"dns": {"names": [], "types": ["ANY"]}}), &["dns.names"]),
            (json!({"dns": {"malformed": false}}), &["dns"]),
            (json!({"dns": {"names": [], "malformed": true}}), &[]),
            (json!({}), &[]),
        ] {
            assert_eq!(empty_fields(&matches), expected, "{matches}");
        }
    }
}
