//! Validates the fleet configuration. A mistake in it could cut nodes off or leave balancers without addresses.

use sluice_crds::Kind;
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{AddressPool, AdminNetwork, Failsafe, FailsafeEntry, FeedCredential, FeedTarget, Fleet};
use sluice_policy::ObjectRef;

use crate::addresses::prefix;
use crate::error::{ValidationError, Validator};
use crate::fleet_sampling;
use crate::names::{MAX_SUBDOMAIN_LENGTH, is_name};

const MAX_SOURCES: usize = Failsafe::MAX_SOURCES;

/// # Errors
/// Returns every invalid field.
pub fn admit_fleet(mut fleet: Fleet) -> Result<Fleet, Vec<ValidationError>> {
    let object =
        ObjectRef { kind: "Fleet".to_owned(), name: "configuration".to_owned(), ..ObjectRef::default() };
    let mut validator = Validator::new(object);
    add_extra_ports(&mut fleet.failsafe, &mut validator);
    restrict_ssh(&mut fleet, &mut validator);
    validator.require(
        !fleet.restrict_failsafe_ports || !fleet.admin_networks.is_empty(),
        "restrictFailsafePorts",
        "needs adminNetworks, or no administrator could reach the API server: list your own prefixes there",
    );
    check_failsafe(&fleet.failsafe, &mut validator);
    for (index, pool) in fleet.address_pools.iter().enumerate() {
        check_pool(pool, &format!("addressPools[{index}]"), &mut validator);
    }
    for (index, target) in fleet.feed_targets.iter().enumerate() {
        check_feed_target(target, &format!("feedTargets[{index}]"), &mut validator);
    }
    for (index, credential) in fleet.feed_credentials.iter().enumerate() {
        check_feed_credential(credential, &format!("feedCredentials[{index}]"), &mut validator);
    }
    for (index, object) in fleet.deletion_guard.confirmed.iter().enumerate() {
        validator.require(
            is_object_path(object),
            &format!("deletionGuard.confirmed[{index}]"),
            &format!("{object:?} names no object: write XdpFilter/NAME, or XdpLoadBalancer/NAMESPACE/NAME"),
        );
    }
    fleet_sampling::check(&fleet, &mut validator);
    crate::fleet_webhooks::check(&fleet, &mut validator);
    add_prefix_lengths(&mut fleet);
    validator.finish(fleet)
}

/// Whether the text is `KIND/NAME`, or `KIND/NAMESPACE/NAME` for a namespaced kind.
fn is_object_path(text: &str) -> bool {
    let parts: Vec<_> = text.split('/').collect();
    Kind::ALL.iter().any(|kind| {
        let expected_parts = if kind.is_namespaced() { 3 } else { 2 };
        kind.name() == parts[0] && parts.len() == expected_parts
    })
}

/// Turns bare addresses into prefixes. The users of these fields expect a length.
fn add_prefix_lengths(fleet: &mut Fleet) {
    let of_pools = fleet.address_pools.iter_mut().flat_map(|pool| &mut pool.prefixes);
    let of_feed_targets = fleet.feed_targets.iter_mut().map(|target| &mut target.prefix);
    for text in of_pools.chain(of_feed_targets) {
        if let Ok(address) = text.parse::<std::net::IpAddr>() {
            *text = ipnet::IpNet::from(address).to_string();
        }
    }
}

/// Makes `adminNetworks` the sources of the failsafe's SSH port, in addition to any that it lists itself.
fn restrict_ssh(fleet: &mut Fleet, validator: &mut Validator) {
    let Fleet { admin_networks, failsafe, .. } = fleet;
    if admin_networks.is_empty() {
        return;
    }
    if admin_networks.len() > MAX_SOURCES {
        validator.at_most(admin_networks.len(), MAX_SOURCES, "adminNetworks");
        return;
    }
    // Any TCP port is enough, because SSH may listen on another port than 22. `restrictFailsafePorts` then limits that port.
    if !failsafe.ports.iter().any(|entry| entry.protocol == TCP) {
        let message = "keeps no port open, because failsafe.ports lacks TCP port 22 and any other TCP port: add your SSH port";
        validator.reject("adminNetworks", message);
    }
    for (index, network) in admin_networks.iter().enumerate() {
        let AdminNetwork::Prefix(net) = network else { continue };
        if let Err(message) = prefix(&net.to_string()) {
            validator.reject(format!("adminNetworks[{index}]"), message);
            continue;
        }
        for entry in failsafe.ports.iter_mut().filter(|entry| entry.is_ssh() && !entry.sources.contains(net))
        {
            entry.sources.push(*net);
        }
    }
}

fn check_feed_target(target: &FeedTarget, path: &str, validator: &mut Validator) {
    let FeedTarget { prefix: text, ports, host } = target;
    if let Some(host) = host {
        validator.require(text.is_empty(), path, "has both prefix and host: write one entry for each");
        let message = format!("\"{host}\" is not a host name: write a name as feeds.example, or use prefix");
        let is_name =
            is_name(host, MAX_SUBDOMAIN_LENGTH) && matches!(url::Host::parse(host), Ok(url::Host::Domain(_)));
        validator.require(is_name, &format!("{path}.host"), &message);
    } else if let Err(message) = prefix(text) {
        validator.reject(format!("{path}.prefix"), message);
    }
    validator.require(
        !ports.contains(&0),
        &format!("{path}.ports"),
        "0 is not a valid port: write 1 to 65535",
    );
}

/// The messages quote no value, because a user may have written the secret itself.
fn check_feed_credential(credential: &FeedCredential, path: &str, validator: &mut Validator) {
    let FeedCredential { url, secret_from_env, secret_from_file, username, header, placeholder } = credential;
    let is_http = url::Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    let message =
        "is not an HTTP or HTTPS URL without a user or a query: write one such as https://feeds.example/";
    validator.require(is_http && !url.contains(['@', '?', '#']), &format!("{path}.url"), message);
    let message = "write exactly one of secretFromEnv and secretFromFile";
    validator.require(secret_from_env.is_some() != secret_from_file.is_some(), path, message);
    let forms = [username, header, placeholder].into_iter().flatten().count();
    validator.require(forms <= 1, path, "write at most one of username, header and placeholder");
    let is_word = |text: &String| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    for (field, value) in
        [("secretFromEnv", secret_from_env), ("header", header), ("placeholder", placeholder)]
    {
        let message = "is not a name: write letters, digits, - and _";
        validator.require(value.as_ref().is_none_or(is_word), &format!("{path}.{field}"), message);
    }
    let has_colon = username.as_ref().is_some_and(|name| name.contains(':'));
    validator.require(
        !has_colon,
        &format!("{path}.username"),
        "has a colon: write the name without the password",
    );
}

fn check_failsafe(failsafe: &Failsafe, validator: &mut Validator) {
    let Failsafe { ports, extra_ports, packets_per_second, burst, control_endpoints, disabled: _, rules: _ } =
        failsafe;
    let field =
        if extra_ports.is_empty() { "failsafe.ports" } else { "failsafe.ports with failsafe.extraPorts" };
    validator.at_most(ports.len(), Failsafe::MAX_PORTS, field);
    let sources: usize = ports.iter().map(|entry| entry.sources.len()).sum();
    let message = format!("{sources} prefixes over all ports: write at most {MAX_SOURCES}");
    validator.require(sources <= MAX_SOURCES, "failsafe.ports[*].sources", &message);
    for (index, entry) in ports.iter().enumerate().filter(|(_, entry)| !extra_ports.contains(entry)) {
        check_port(entry, &format!("failsafe.ports[{index}]"), validator);
    }
    for (rate, name) in [(*packets_per_second, "packetsPerSecond"), (*burst, "burst")] {
        let message = "0 blocks all failsafe traffic: write at least 1, or write ports: [] to disable the failsafe ports";
        validator.require(rate > 0, &format!("failsafe.{name}"), message);
    }
    for (index, endpoint) in control_endpoints.iter().enumerate() {
        let path = format!("failsafe.controlEndpoints[{index}].port");
        validator.require(endpoint.port > 0, &path, "0 is not a valid port: write 1 to 65535");
    }
}

/// Adds `extraPorts` to `ports`. An extra port replaces a listed one with the same number and protocol.
fn add_extra_ports(failsafe: &mut Failsafe, validator: &mut Validator) {
    let Failsafe { ports, extra_ports, .. } = failsafe;
    for (index, extra) in extra_ports.iter().enumerate() {
        check_port(extra, &format!("failsafe.extraPorts[{index}]"), validator);
        match ports.iter_mut().find(|entry| entry.port == extra.port && entry.protocol == extra.protocol) {
            Some(listed) => listed.clone_from(extra),
            None => ports.push(extra.clone()),
        }
    }
}

fn check_port(entry: &FailsafeEntry, path: &str, validator: &mut Validator) {
    validator.require(entry.port > 0, &format!("{path}.port"), "0 is not a valid port: write 1 to 65535");
    if !matches!(entry.protocol, TCP | UDP) {
        let message = format!("{} has no ports: write 6 (TCP) or 17 (UDP)", entry.protocol);
        validator.reject(format!("{path}.protocol"), message);
    }
    for (index, net) in entry.sources.iter().enumerate() {
        if let Err(message) = prefix(&net.to_string()) {
            validator.reject(format!("{path}.sources[{index}]"), message);
        }
    }
}

fn check_pool(pool: &AddressPool, path: &str, validator: &mut Validator) {
    let AddressPool { name, prefixes, namespaces } = pool;
    validator.label(name, &format!("{path}.name"));
    let message = "is empty: write at least one prefix, such as 203.0.113.0/24";
    validator.require(!prefixes.is_empty(), &format!("{path}.prefixes"), message);
    for (index, text) in prefixes.iter().enumerate() {
        if let Err(message) = prefix(text) {
            validator.reject(format!("{path}.prefixes[{index}]"), message);
        }
    }
    for (index, namespace) in namespaces.iter().enumerate() {
        validator.label(namespace, &format!("{path}.namespaces[{index}]"));
    }
}
