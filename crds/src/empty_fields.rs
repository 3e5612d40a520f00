//! Finds the match fields that are written but empty, so that validation can reject them.
//!
//! An empty field would mean the same as an absent one, so deleting the last port of a Pass rule would open every port.
//! The typed [`Match`](crate::Match) cannot tell the two apart, so the difference is recorded during deserialization.

use kube::ResourceExt;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use crate::{FilterRule, XdpAddressSet, XdpFilter};

/// The annotation in which `kubectl apply` keeps the manifest.
const APPLIED_MANIFEST: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The fields of a match whose own lists can widen it by being empty.
const INNER_LISTS: [(&str, [&str; 2]); 4] = [
    ("sources", ["cidrs", "sets"]),
    ("destinations", ["cidrs", "sets"]),
    ("vlans", ["outer", "inner"]),
    ("dns", ["names", "types"]),
];

pub(crate) fn deserialize_rules<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<FilterRule>, D::Error> {
    let rule = |mut value: Value| {
        let empty_fields = empty_fields(&value);
        remove_nulls(&mut value);
        let rule = serde_json::from_value(value).map_err(D::Error::custom)?;
        Ok(FilterRule { empty_fields, ..rule })
    };
    Vec::<Value>::deserialize(input)?.into_iter().map(rule).collect()
}

/// Adds the empty fields that only the applied manifest shows. `kubectl apply` removes fields without a value from its request.
pub fn with_applied_empty_fields(mut filter: XdpFilter) -> XdpFilter {
    let Some(applied) = applied_manifest(&filter) else { return filter };
    // Other commands change the rules and leave the annotation behind.
    if json!(applied.spec.rules) != json!(filter.spec.rules) {
        return filter;
    }
    for (stored_rule, applied_rule) in filter.spec.rules.iter_mut().zip(applied.spec.rules) {
        if stored_rule.empty_fields.is_empty() {
            stored_rule.empty_fields = applied_rule.empty_fields;
        }
    }
    filter
}

/// Like [`with_applied_empty_fields`], for a set's `countries` and `asns`.
pub fn with_applied_empty_selection(mut set: XdpAddressSet) -> XdpAddressSet {
    if set.spec.countries.is_none()
        && set.spec.asns.is_none()
        && let Some(applied) = applied_manifest(&set)
        && !applied.spec.reads_databases()
    {
        set.spec.countries = applied.spec.countries;
        set.spec.asns = applied.spec.asns;
    }
    set
}

fn applied_manifest<K: ResourceExt + DeserializeOwned>(object: &K) -> Option<K> {
    serde_json::from_str(object.annotations().get(APPLIED_MANIFEST)?).ok()
}

/// Makes an API server reject the lists of a match that must never be empty. It keeps the fields without a value, which it cannot
/// reject, so that the operator sees them.
pub(crate) fn restrict_schema(matches: &mut Value) {
    matches["nullable"] = true.into();
    for field in matches["properties"].as_object_mut().into_iter().flat_map(|fields| fields.values_mut()) {
        field["nullable"] = true.into();
        if field["type"] == "array" {
            field["minItems"] = 1.into();
        }
    }
    for (field, lists) in INNER_LISTS {
        for list in lists {
            matches["properties"][field]["properties"][list]["nullable"] = true.into();
        }
    }
}

/// Returns the path of each field of a rule's match that is written but restricts nothing.
fn empty_fields(rule: &Value) -> Vec<String> {
    let Some(matches) = rule.get("match") else { return Vec::new() };
    if matches.is_null() {
        return vec!["match".to_owned()];
    }

    let mut paths = Vec::new();
    for (field, value) in matches.as_object().into_iter().flatten() {
        if is_empty(value) {
            paths.push(format!("match.{field}"));
        }
    }
    for (field, lists) in INNER_LISTS {
        if may_have_empty_lists(field, &matches[field]) {
            continue;
        }
        let empty_lists = lists.into_iter().filter(|list| matches[field].get(list).is_some_and(is_empty));
        paths.extend(empty_lists.map(|list| format!("match.{field}.{list}")));
    }
    for (index, message) in matches["icmp"].as_array().into_iter().flatten().enumerate() {
        let nulls = ["type", "code"].into_iter().filter(|key| message.get(key).is_some_and(Value::is_null));
        paths.extend(nulls.map(|key| format!("match.icmp[{index}].{key}")));
    }
    paths
}

/// Whether the empty lists of this field, if it has any, do not widen the match.
fn may_have_empty_lists(field: &str, value: &Value) -> bool {
    match field {
        // Either list restricts the addresses.
        "sources" | "destinations" => !is_empty(&value["cidrs"]) || !is_empty(&value["sets"]),
        // This matches only malformed messages.
        "dns" => value["malformed"] == true && is_empty(&value["names"]) && is_empty(&value["types"]),
        _ => false,
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}

/// Removes the nulls that [`restrict_schema`] lets through, because the typed lists cannot hold them.
fn remove_nulls(rule: &mut Value) {
    remove_if_null(rule, "match");
    let Some(Value::Object(matches)) = rule.get_mut("match") else { return };
    matches.retain(|_, value| !value.is_null());
    for (field, lists) in INNER_LISTS {
        let Some(value) = matches.get_mut(field) else { continue };
        for list in lists {
            remove_if_null(value, list);
        }
    }
}

fn remove_if_null(object: &mut Value, key: &str) {
    if let Value::Object(fields) = object
        && fields.get(key).is_some_and(Value::is_null)
    {
        fields.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(matches: &Value) -> Value {
        let rules = json!([{"name": "a", "action": "Pass", "match": matches}]);
        json!({"metadata": {"name": "edge"}, "spec": {"interfaces": {"names": ["eth0"]}, "rules": rules}})
    }

    #[test]
    fn only_fields_that_widen_the_match_are_recorded() {
        for (matches, expected) in [
            (json!({"protocols": ["TCP"], "destinationPorts": []}), &["match.destinationPorts"][..]),
            (json!({"destinationPorts": null}), &["match.destinationPorts"]),
            (json!({"sources": null}), &["match.sources"]),
            (json!({"sources": {"cidrs": [], "except": ["10.0.0.0/8"]}}), &["match.sources.cidrs"]),
            (json!({"sources": {"sets": null, "except": ["10.0.0.0/8"]}}), &["match.sources.sets"]),
            (json!({"vlans": {"outer": ["7"], "inner": []}}), &["match.vlans.inner"]),
            (json!({"icmp": [{"type": 8}, {"type": null}]}), &["match.icmp[1].type"]),
            (json!({"dns": {"names": [], "types": ["ANY"]}}), &["match.dns.names"]),
            (json!({"dns": {"names": []}}), &["match.dns.names"]),
            (json!(null), &["match"]),
            (json!({"sources": {"cidrs": [], "sets": ["bad"], "except": []}}), &[]),
            (json!({"sources": {"except": ["10.0.0.0/8"]}}), &[]),
            (json!({"dns": {"names": [], "malformed": true}}), &[]),
            (json!({"dns": {}}), &[]),
            (json!({}), &[]),
        ] {
            let filter: XdpFilter = serde_json::from_value(manifest(&matches)).unwrap();
            assert_eq!(filter.spec.rules[0].empty_fields, expected, "{matches}");
        }
    }

    #[test]
    fn countries_without_a_value_in_the_applied_manifest_are_an_empty_list() {
        for (countries, expected) in [(json!(null), Some(Vec::new())), (json!(["NL"]), None)] {
            let applied = json!({"metadata": {}, "spec": {"countries": countries}});
            let stored =
                json!({"metadata": {"annotations": {APPLIED_MANIFEST: applied.to_string()}}, "spec": {}});
            let set = with_applied_empty_selection(serde_json::from_value(stored).unwrap());
            assert_eq!(set.spec.countries, expected);
        }
    }

    #[test]
    fn the_applied_manifest_counts_only_while_it_has_the_stored_rules() {
        let applied = manifest(&json!({"destinationPorts": [22], "sources": null}));
        for (stored_port, expected) in [(22, &["match.sources"][..]), (80, &[])] {
            let mut stored = manifest(&json!({"destinationPorts": [stored_port]}));
            stored["metadata"]["annotations"] = json!({APPLIED_MANIFEST: applied.to_string()});
            let filter = with_applied_empty_fields(serde_json::from_value(stored).unwrap());
            assert_eq!(filter.spec.rules[0].empty_fields, expected);
        }
    }
}
