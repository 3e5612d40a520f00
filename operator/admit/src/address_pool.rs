//! Validates an XdpAddressPool.

use std::net::IpAddr;

use sluice_crds::{
    Kind, LabelSelector, MAX_POOL_ENTRIES, MAX_SELECTORS, MAX_SHARING_GROUPS, PoolBgp, SharingGroup,
    WithoutEndpoints, XdpAddressPool,
};
use sluice_policy::{AddressPool, AddressRange, NodeSelector, ObjectRef};

use crate::addresses::{is_unicast, prefix};
use crate::bgp_peer::peer_names;
use crate::error::{ValidationError, Validator};
use crate::names::check_name;
use crate::selection;

/// # Errors
/// Returns every invalid field.
pub fn admit_address_pool(pool: &XdpAddressPool) -> Result<AddressPool, Vec<ValidationError>> {
    let XdpAddressPool { metadata, spec, .. } = pool;
    let object = ObjectRef {
        kind: Kind::XdpAddressPool.name().to_owned(),
        namespace: String::new(),
        name: metadata.name.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
        generation: metadata.generation.unwrap_or_default(),
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    check_namespaces(&spec.namespaces, "spec.namespaces", &mut validator);
    if let Some(name) = &spec.webhook {
        validator.label(name, "spec.webhook");
    }
    let default_layer2 = if spec.webhook.is_some() { Some(false) } else { None };
    let pool = AddressPool {
        object,
        ranges: ranges(&spec.addresses, &mut validator),
        auto_assign: spec.auto_assign.unwrap_or(true),
        avoids_buggy: spec.avoid_buggy_ips.unwrap_or_default(),
        priority: spec.priority.unwrap_or_default(),
        namespaces: spec.namespaces.clone(),
        namespace_selectors: selectors(&spec.namespace_selectors, "spec.namespaceSelectors", &mut validator),
        service_selectors: selectors(&spec.service_selectors, "spec.serviceSelectors", &mut validator),
        nodes: spec
            .node_selector
            .as_ref()
            .map(|selector| selection::nodes(Some(selector), "spec.nodeSelector", &mut validator)),
        interfaces: spec.interfaces.as_ref().map(|selector| selection::interfaces(selector, &mut validator)),
        peers: spec.bgp.as_ref().and_then(|bgp| peers(bgp, &mut validator)),
        layer2: spec.layer2.as_ref().map(|layer2| layer2.enabled).or(default_layer2),
        sharing: sharing(&spec.sharing, &mut validator),
        webhook: spec.webhook.clone(),
        withdraws_empty: spec.without_endpoints == Some(WithoutEndpoints::Withdraw),
        ..AddressPool::default()
    };
    validator.finish(pool)
}

fn check_namespaces(namespaces: &[String], path: &str, validator: &mut Validator) {
    validator.at_most(namespaces.len(), MAX_POOL_ENTRIES, path);
    for (index, namespace) in namespaces.iter().enumerate() {
        validator.label(namespace, &format!("{path}[{index}]"));
    }
}

fn sharing(groups: &[SharingGroup], validator: &mut Validator) -> Vec<Vec<String>> {
    validator.at_most(groups.len(), MAX_SHARING_GROUPS, "spec.sharing");
    for (index, SharingGroup { namespaces }) in groups.iter().enumerate() {
        let path = format!("spec.sharing[{index}].namespaces");
        let message = "needs at least two different namespaces: list all that share an address in one group";
        validator.require(namespaces.iter().any(|namespace| *namespace != namespaces[0]), &path, message);
        check_namespaces(namespaces, &path, validator);
    }
    groups.iter().map(|group| group.namespaces.clone()).collect()
}

fn ranges(texts: &[String], validator: &mut Validator) -> Vec<AddressRange> {
    validator.require(!texts.is_empty(), "spec.addresses", "is empty: write a prefix such as 203.0.113.0/24");
    validator.at_most(texts.len(), MAX_POOL_ENTRIES, "spec.addresses");
    let mut ranges = Vec::<AddressRange>::new();
    for (index, text) in texts.iter().enumerate().take(MAX_POOL_ENTRIES) {
        match additional_range(text, &ranges) {
            Ok(range) => ranges.push(range),
            Err(message) => validator.reject(format!("spec.addresses[{index}]"), message),
        }
    }
    ranges
}

fn additional_range(text: &str, earlier: &[AddressRange]) -> Result<AddressRange, String> {
    let range = parse_range(text)?;
    if !is_unicast(range.first) || !is_unicast(range.last) {
        return Err(format!(
            "{text:?} has a loopback, link-local, multicast or unspecified address: write unicast addresses"
        ));
    }
    if earlier.iter().any(|other| other.overlaps(&range)) {
        return Err(format!("{text:?} overlaps an earlier entry: list each address once"));
    }
    Ok(range)
}

fn parse_range(text: &str) -> Result<AddressRange, String> {
    let Some((first, last)) = text.split_once('-') else { return prefix(text).map(AddressRange::from) };
    match [first, last].map(|end| end.trim().parse::<IpAddr>()) {
        [Ok(first), Ok(last)] if first.is_ipv4() != last.is_ipv4() => {
            Err(format!("{text:?} mixes IPv4 and IPv6: write one range for each"))
        }
        [Ok(first), Ok(last)] if first > last => {
            Err(format!("{text:?} ends before it starts: write {last}-{first}"))
        }
        [Ok(first), Ok(last)] => Ok(AddressRange { first, last, is_prefix: false }),
        _ => {
            Err(format!("{text:?} is not a range: write two whole addresses, such as 192.0.2.10-192.0.2.20"))
        }
    }
}

fn selectors(selectors: &[LabelSelector], path: &str, validator: &mut Validator) -> Vec<NodeSelector> {
    validator.at_most(selectors.len(), MAX_SELECTORS, path);
    let admit = |(index, selector)| selection::nodes(Some(selector), &format!("{path}[{index}]"), validator);
    selectors.iter().enumerate().map(admit).collect()
}

/// Returns `None` for all peers.
fn peers(bgp: &PoolBgp, validator: &mut Validator) -> Option<Vec<String>> {
    let names = peer_names(&bgp.peers, "spec.bgp.peers", validator);
    if bgp.enabled == Some(false) {
        return Some(Vec::new());
    }
    if names.is_empty() { None } else { Some(names) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sharing_group_needs_two_different_namespaces() {
        for (namespaces, is_valid) in [(&["web", "mail"][..], true), (&["web", "web"], false), (&[], false)] {
            let spec = json!({"addresses": ["192.0.2.1"], "sharing": [{"namespaces": namespaces}]});
            let pool = XdpAddressPool::new("lan", serde_json::from_value(spec).unwrap());
            assert_eq!(admit_address_pool(&pool).is_ok(), is_valid, "{namespaces:?}");
        }
    }

    #[test]
    fn a_bad_entry_is_named_with_its_fix() {
        for (text, expected) in [
            ("192.0.2.20-192.0.2.10", "write 192.0.2.10-192.0.2.20"),
            ("192.0.2.10-20", "two whole addresses"),
            ("192.0.2.10-2001:db8::1", "mixes"),
            ("192.0.2.17/28", "write 192.0.2.16/28"),
            ("192.0.2.4/30", "overlaps"),
            ("224.0.0.0/24", "multicast"),
            ("", "not a prefix"),
        ] {
            let spec = serde_json::from_value(json!({"addresses": ["192.0.2.1 - 192.0.2.4", text]})).unwrap();
            let error = admit_address_pool(&XdpAddressPool::new("lan", spec)).unwrap_err()[0].to_string();
            assert!(error.contains("spec.addresses[1]: ") && error.contains(expected), "{error}");
        }
    }
}
