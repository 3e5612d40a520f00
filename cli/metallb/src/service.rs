//! Finds the Services that Sluice would reject or treat differently. `operator/src/services/request.rs` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::json;

use crate::Input;
use crate::addresses::address;
use crate::field::Field;
use crate::object::Object;
use crate::pool::Pool;
use crate::report::Result;

const CLASS: &str = "sluice.dev/xdp";
const MAX_PORTS: usize = 64;
const MAX_SHARING_GROUPS: usize = 64;
const PREFIXES: [&str; 2] = ["metallb.io/", "metallb.universe.tf/"];
const ANNOTATIONS: [&str; 4] =
    ["loadBalancerIPs", "address-pool", "allow-shared-ip", "ip-allocated-from-pool"];
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

#[derive(Clone, Copy)]
struct PortCount {
    listed: usize,
    /// The entries that remain when consecutive ports become ranges.
    merged: usize,
}

/// A Service's use of an address or a sharing key.
struct Claim<'a> {
    /// The field that names the address or the key.
    field: Field<'a>,
    ports: PortCount,
}

/// Services use these together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Shared {
    Address(IpAddr),
    /// The key of Services that have no address yet.
    Key(String),
}

/// Adds notes to the Services, and lets the namespaces that share an address go on doing so.
pub fn check_all(input: &Input, pools: &mut [Pool]) -> Result<()> {
    let mut claims: BTreeMap<Shared, Vec<Claim>> = BTreeMap::new();
    let pool_names: BTreeSet<String> = pools.iter().map(|pool| pool.object.new_name()).collect();
    // The last address of each range, by its first address.
    let ranges: BTreeMap<IpAddr, IpAddr> =
        pools.iter().flat_map(|pool| &pool.addresses).map(|entry| (entry.first, entry.last)).collect();
    for service in input.of_kind("Service") {
        let ports = check_spec(&service.spec()?)?;
        check_annotations(service, &pool_names)?;
        let addresses = addresses(service)?;
        let sharing_key = annotation(service, "allow-shared-ip")?;
        if addresses.is_empty() && sharing_key.is_set() {
            let shared = Shared::Key(sharing_key.value.to_string());
            claims.entry(shared).or_default().push(Claim { field: sharing_key, ports });
        }
        for (address, field) in addresses {
            let is_in_pool = ranges.range(..=address).next_back().is_some_and(|(_, last)| address <= *last);
            if !is_in_pool {
                let difference =
                    format!("no imported pool has {address}, so Sluice would report AddressNotGranted");
                field.note(&difference, "add the address to a pool");
            }
            claims.entry(Shared::Address(address)).or_default().push(Claim { field, ports });
        }
    }
    for (shared, users) in &claims {
        check_port_count(shared, users);
    }
    for pool in pools {
        add_sharing_groups(pool, &claims);
    }
    Ok(())
}

fn add_sharing_groups(pool: &mut Pool, claims: &BTreeMap<Shared, Vec<Claim>>) {
    let mut groups = BTreeSet::new();
    for (shared, users) in claims {
        let may_use_pool = match shared {
            Shared::Address(address) => {
                pool.addresses.iter().any(|entry| (entry.first..=entry.last).contains(address))
            }
            Shared::Key(_) => true,
        };
        let namespaces =
            users.iter().map(|claim| claim.field.object.namespace.as_deref().unwrap_or("default"));
        let namespaces = BTreeSet::from_iter(namespaces);
        if may_use_pool && namespaces.len() > 1 {
            groups.insert(namespaces);
        }
    }
    let groups = groups.into_iter().map(|namespaces| json!({"namespaces": namespaces}));
    pool.spec["sharing"] = json!(pool.object.at_most(MAX_SHARING_GROUPS, "spec.addresses", groups));
}

/// Adds a note to each Service if their ports do not fit one address.
fn check_port_count(shared: &Shared, users: &[Claim]) {
    if users.len() == 1 || shared_entries(users) <= MAX_PORTS {
        return;
    }
    let shared = match shared {
        Shared::Address(address) => address.to_string(),
        Shared::Key(key) => format!("the key {key}"),
    };
    let difference = format!(
        "the Services that share {shared} have more than Sluice's {MAX_PORTS} ports or ranges in total"
    );
    for Claim { field, .. } in users {
        field.note(&difference, "give the Services separate addresses");
    }
}

/// Counts the port entries of Services that share an address. A Service merges its ports into ranges only if the earlier
/// Services have left too few entries.
fn shared_entries(users: &[Claim]) -> usize {
    let mut entries = 0;
    for Claim { ports, .. } in users {
        entries += if entries + ports.listed <= MAX_PORTS { ports.listed } else { ports.merged };
    }
    entries
}

fn count_ports(ports: &Field) -> Result<PortCount> {
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    struct Port {
        is_udp: bool,
        number: u64,
    }

    let listed = ports.list(|port| {
        let is_udp = port.get("protocol")?.value == "UDP";
        Ok(Port { is_udp, number: port.get("port")?.value.as_u64().unwrap_or_default() })
    })?;
    // A port that follows another one joins that port's range.
    let successors: BTreeSet<Port> = listed
        .iter()
        .map(|port| Port { is_udp: port.is_udp, number: port.number.saturating_add(1) })
        .collect();
    let merged = listed.iter().filter(|port| !successors.contains(port)).count();
    Ok(PortCount { listed: listed.len(), merged })
}

/// Adds notes about the class and the ports, and returns the number of ports.
fn check_spec(spec: &Field) -> Result<PortCount> {
    let class = spec.get("loadBalancerClass")?;
    if class.value != CLASS {
        class.note_if_enabled(
            &format!("Sluice ignores the class {}, and the field is immutable", class.value),
            &format!(
                "if MetalLB serves the Service, recreate it with the class {CLASS} and request its address"
            ),
        );
    }

    let ports = spec.get("ports")?;
    let protocols = ports.list(|port| port.get("protocol"))?;
    for protocol in protocols.iter().filter(|protocol| protocol.value != "TCP" && protocol.value != "UDP") {
        let difference = format!("Sluice rejects a Service with the protocol {}", protocol.value);
        protocol.note_if_enabled(&difference, "move the port to a Service of another load balancer");
    }

    let count = count_ports(&ports)?;
    if count.merged > MAX_PORTS {
        let difference = format!(
            "Sluice rejects a Service with more than {MAX_PORTS} ports or ranges of consecutive ports"
        );
        ports.note(&difference, "split the Service");
    }
    Ok(count)
}

fn check_annotations(service: &Object, pool_names: &BTreeSet<String>) -> Result<()> {
    let annotations = annotations(service)?;
    for key in annotations.keys()? {
        let name = PREFIXES.iter().find_map(|prefix| key.strip_prefix(prefix));
        if name.is_some_and(|name| !ANNOTATIONS.contains(&name)) {
            annotations.get(key)?.note("Sluice ignores this annotation", "check its spelling, or remove it");
        }
    }

    if service.spec()?.get("loadBalancerSourceRanges")?.list(Field::text)?.is_empty() {
        annotations.get(SOURCE_RANGES)?.note_if_enabled(
            "Sluice rejects this annotation because kube-proxy does not enforce it",
            "write the ranges in spec.loadBalancerSourceRanges",
        );
    }

    let requested_pool = annotation(service, "address-pool")?;
    if !requested_pool.value.as_str().is_some_and(|name| pool_names.contains(name)) {
        requested_pool.note_if_enabled(
            &format!("no imported pool is named {}", requested_pool.value),
            "name an XdpAddressPool",
        );
    }
    Ok(())
}

/// Returns the requested and the assigned addresses, each with its field.
fn addresses(service: &Object) -> Result<BTreeMap<IpAddr, Field<'_>>> {
    let spec = service.spec()?;
    let listed = annotation(service, "loadBalancerIPs")?;
    let single = spec.get("loadBalancerIP")?;
    if listed.is_set() {
        single.note_if_enabled(
            "Sluice rejects this field together with the annotation loadBalancerIPs",
            "remove one",
        );
    }

    let request = if listed.is_set() { listed } else { single };
    let mut unused_families = BTreeSet::from_iter(spec.get("ipFamilies")?.list(Field::text)?);
    if unused_families.is_empty() {
        unused_families.extend(["IPv4", "IPv6"]);
    }
    let mut addresses = BTreeMap::new();
    let words = request.optional(Field::text)?.unwrap_or_default().split(',');
    for word in words.filter(|word| !word.trim().is_empty()) {
        match address(word) {
            Some(address) if unused_families.contains(family_name(address)) => {
                unused_families.remove(family_name(address));
                addresses.insert(address, request.clone());
            }
            _ => request
                .note(&format!("Sluice rejects {word:?}"), "write one address for each of spec.ipFamilies"),
        }
    }

    let ingress = service.root().get("status")?.get("loadBalancer")?.get("ingress")?;
    for field in ingress.list(|entry| entry.get("ip"))? {
        if let Some(assigned) = field.value.as_str().and_then(address) {
            addresses.insert(assigned, field);
        }
    }
    Ok(addresses)
}

fn family_name(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn annotations(service: &Object) -> Result<Field<'_>> {
    service.root().get("metadata")?.get("annotations")
}

/// Prefers the current prefix to the deprecated one, as MetalLB does.
fn annotation<'a>(service: &'a Object, name: &str) -> Result<Field<'a>> {
    let [current, deprecated] = PREFIXES.map(|prefix| annotations(service)?.get(&format!("{prefix}{name}")));
    let current = current?;
    if current.value.is_null() { deprecated } else { Ok(current) }
}
