//! Validates an XdpBgpPeer.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use sluice_crds::{
    Bfd, Duration as ApiDuration, Kind, MAX_COMMUNITIES, MAX_PEER_NAMES, RouteKind, XdpBgpPeer,
    XdpBgpPeerSpec,
};
use sluice_plan::{BgpOptions, BgpSettings};
use sluice_policy::{BgpPeer, ObjectRef};

use crate::addresses::{prefix, prefixes, router};
use crate::duration::duration;
use crate::error::{ValidationError, Validator};
use crate::names::{MAX_NAME_LENGTH, MAX_SUBDOMAIN_LENGTH, check_name, is_name};
use crate::selection;

const DEFAULT_PORT: u16 = 179;
const DEFAULT_HOLD_TIME: Duration = Duration::from_secs(9);
const DEFAULT_RESTART_TIME: Duration = Duration::from_secs(30);
const DEFAULT_BFD_INTERVAL: Duration = Duration::from_millis(300);
const DEFAULT_BFD_MULTIPLIER: u8 = 3;
const MIN_HOLD_SECONDS: u64 = 3;
const MIN_RESTART_SECONDS: u64 = 1;
const MIN_BFD_MULTIPLIER: u8 = 2;
/// The well-known communities of RFC 1997.
const NO_EXPORT: u32 = 0xffff_ff01;
const NO_ADVERTISE: u32 = 0xffff_ff02;
/// RFC 7607, RFC 6793 and RFC 7300 reserve these AS numbers.
const RESERVED_ASNS: [u32; 3] = [0, 23456, u32::MAX];

/// # Errors
/// Returns every invalid field.
pub fn admit_bgp_peer(peer: &XdpBgpPeer) -> Result<BgpPeer, Vec<ValidationError>> {
    let metadata = peer.metadata.clone();
    let object = ObjectRef {
        kind: Kind::XdpBgpPeer.name().to_owned(),
        name: metadata.name.unwrap_or_default(),
        uid: metadata.uid.unwrap_or_default(),
        generation: metadata.generation.unwrap_or_default(),
        ..ObjectRef::default()
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    let nodes = selection::nodes(peer.spec.node_selector.as_ref(), "spec.nodeSelector", &mut validator);
    let settings = settings(&peer.spec, &mut validator);
    let options = options(&peer.spec, &mut validator);
    let max_flow_routes = peer.spec.flow_spec.as_ref().and_then(|flow_spec| flow_spec.max_routes);
    validator.require(
        max_flow_routes != Some(0),
        "spec.flowSpec.maxRoutes",
        "0 is out of range: write 1 or more",
    );
    validator.finish(BgpPeer { object, nodes, settings, options, max_flow_routes })
}

/// Validates the peers that another object names.
pub(crate) fn peer_names(names: &[String], path: &str, validator: &mut Validator) -> Vec<String> {
    validator.at_most(names.len(), MAX_PEER_NAMES, path);
    for (index, name) in names.iter().enumerate() {
        let message = format!("{name:?} is not a valid name: write the name of an XdpBgpPeer");
        validator.require(is_name(name, MAX_NAME_LENGTH), &format!("{path}[{index}]"), &message);
    }
    names.to_vec()
}

pub(crate) fn upstream_peers(names: &[String], validator: &mut Validator) -> Vec<String> {
    validator.require(!names.is_empty(), "spec.upstream.peers", "is empty: write the name of an XdpBgpPeer");
    peer_names(names, "spec.upstream.peers", validator)
}

fn settings(spec: &XdpBgpPeerSpec, validator: &mut Validator) -> BgpSettings {
    for (asn, path) in [(spec.asn, "spec.asn"), (spec.local_asn, "spec.localAsn")] {
        let message = format!("{asn} is a reserved AS number: write another, such as the private 64512");
        validator.require(!RESERVED_ASNS.contains(&asn), path, &message);
    }
    validator.require(
        spec.local_preference.is_none() || spec.asn == spec.local_asn,
        "spec.localPreference",
        "localPreference is sent only within one AS: remove it, and set a community instead",
    );
    validator.require(
        spec.local_preference != Some(0),
        "spec.localPreference",
        "0 is reserved for nodes of last resort: write 1 or more",
    );
    let restart = spec.graceful_restart.clone().unwrap_or_default();
    let restart_time = duration_of_at_least(
        restart.time.as_ref(),
        MIN_RESTART_SECONDS,
        "spec.gracefulRestart.time",
        validator,
    );
    let (communities, large_communities) = communities(&spec.communities, "spec.communities", validator);
    let kinds = spec.announce.as_deref().unwrap_or(&[RouteKind::VIPs]);
    validator.require(!kinds.is_empty(), "spec.announce", "is empty: write VIPs, FlowSpec or Blackhole");
    BgpSettings {
        address: address(spec, validator),
        asn: spec.asn,
        local_asn: spec.local_asn,
        password_key: spec.password_secret.as_ref().map(|secret| password_key(&secret.key, validator)),
        multihop: spec.multihop.unwrap_or_default(),
        hold_time: duration_of_at_least(
            spec.hold_time.as_ref(),
            MIN_HOLD_SECONDS,
            "spec.holdTime",
            validator,
        )
        .unwrap_or(DEFAULT_HOLD_TIME),
        graceful_restart: (restart.enabled != Some(false))
            .then_some(restart_time.unwrap_or(DEFAULT_RESTART_TIME)),
        bfd: spec.bfd.as_ref().map(|settings| bfd(settings, validator)),
        cidrs: prefixes(&spec.cidrs, "spec.cidrs", validator),
        excluded: Vec::new(),
        communities,
        large_communities,
        local_preference: spec.local_preference,
        withdraws_on_exit: false,
        takes_vips: kinds.contains(&RouteKind::VIPs),
        takes_flow_rules: kinds.contains(&RouteKind::FlowSpec),
        takes_blackholes: kinds.contains(&RouteKind::Blackhole),
        announcements: Vec::new(),
    }
}

fn options(spec: &XdpBgpPeerSpec, validator: &mut Validator) -> BgpOptions {
    let source = source_address(spec, validator);
    let texts = spec.flow_spec.as_ref().and_then(|flow_spec| flow_spec.communities.as_ref());
    let flow_communities = texts.map(|texts| communities(texts, "spec.flowSpec.communities", validator));
    BgpOptions { source, flow_communities }
}

fn source_address(spec: &XdpBgpPeerSpec, validator: &mut Validator) -> Option<IpNet> {
    let text = spec.source_address.as_ref()?;
    let source = validator.parsed(prefix(text.as_str()), "spec.sourceAddress")?;
    let is_peer_ipv6 = spec.address.as_str().contains(':');
    if source.addr().is_ipv6() != is_peer_ipv6 {
        let message = format!(
            "\"{text}\" has another IP family than spec.address: write an address of the same family"
        );
        validator.reject("spec.sourceAddress", message);
    }
    Some(source)
}

fn address(spec: &XdpBgpPeerSpec, validator: &mut Validator) -> SocketAddr {
    let address = router(&spec.address, "spec.address", validator).unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    validator.require(spec.port != Some(0), "spec.port", "0 is not a valid port: write 1 to 65535");
    SocketAddr::new(address, spec.port.unwrap_or(DEFAULT_PORT))
}

pub(crate) fn duration_of_at_least(
    text: Option<&ApiDuration>,
    seconds: u64,
    path: &str,
    validator: &mut Validator,
) -> Option<Duration> {
    let text = text?;
    let time = duration(text, path, validator)?;
    let message = format!("{:?} is too short: write {seconds}s or more", text.as_str());
    validator.require(time.as_secs() >= seconds, path, &message);
    Some(time)
}

/// Validates the key of the password's Secret. Agents use it as a file name.
fn password_key(key: &str, validator: &mut Validator) -> String {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    let is_valid = (1..=MAX_SUBDOMAIN_LENGTH).contains(&key.len())
        && !key.starts_with('.')
        && key.chars().all(is_allowed);
    let message = format!(
        "{key:?} is not a key of a Secret: write letters, digits, '-', '_' and '.', and no '.' first"
    );
    validator.require(is_valid, "spec.passwordSecret.key", &message);
    key.to_owned()
}

/// Returns the interval and the detection multiplier.
fn bfd(settings: &Bfd, validator: &mut Validator) -> (Duration, u8) {
    let interval = settings.interval.as_ref().and_then(|text| duration(text, "spec.bfd.interval", validator));
    let multiplier = settings.multiplier.unwrap_or(DEFAULT_BFD_MULTIPLIER);
    validator.require(
        multiplier >= MIN_BFD_MULTIPLIER,
        "spec.bfd.multiplier",
        &format!("{multiplier} is out of range: write 2 to 255"),
    );
    (interval.unwrap_or(DEFAULT_BFD_INTERVAL), multiplier)
}

/// Returns the standard and the large communities.
pub(crate) fn communities(
    texts: &[String],
    path: &str,
    validator: &mut Validator,
) -> (Vec<u32>, Vec<[u32; 3]>) {
    validator.at_most(texts.len(), MAX_COMMUNITIES, path);
    let mut standard = Vec::new();
    let mut large = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let numbers: Result<Vec<u32>, _> = text.split(':').map(str::parse).collect();
        match (text.as_str(), numbers.as_deref()) {
            ("no-export", _) => standard.push(NO_EXPORT),
            ("no-advertise", _) => standard.push(NO_ADVERTISE),
            (_, Ok(&[asn @ ..=0xffff, value @ ..=0xffff])) => standard.push(asn << 16 | value),
            (_, Ok(&[asn, function, value])) => large.push([asn, function, value]),
            _ => validator.reject(
                format!("{path}[{index}]"),
                format!(
                    "{text:?} is not a community: write two numbers up to 65535 as in \"64512:100\", three numbers for a \
                     large community, no-export or no-advertise"
                ),
            ),
        }
    }
    standard.sort_unstable();
    standard.dedup();
    large.sort_unstable();
    large.dedup();
    (standard, large)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn admit(field: &str, value: Value) -> Result<BgpSettings, String> {
        let mut spec = json!({"address": "192.0.2.1", "asn": 64512, "localAsn": 64513});
        spec[field] = value;
        let peer = XdpBgpPeer::new("border", serde_json::from_value(spec).unwrap());
        admit_bgp_peer(&peer).map(|peer| peer.settings).map_err(|errors| errors[0].to_string())
    }

    #[test]
    fn communities_have_three_forms() {
        let settings = admit("communities", json!(["no-export", "1:2", "4200000000:1:2", "1:2"])).unwrap();
        assert_eq!(settings.communities, [0x1_0002, 0xffff_ff01]);
        assert_eq!(settings.large_communities, [[4_200_000_000, 1, 2]]);
    }

    #[test]
    fn a_router_may_have_an_ipv4_link_local_address() {
        assert_eq!(admit("address", json!("169.254.42.1")).unwrap().address.to_string(), "169.254.42.1:179");
    }

    #[test]
    fn an_error_names_its_field() {
        for (field, value) in [
            ("address", json!("fe80::1")),
            ("address", json!("router.example")),
            ("port", json!(0)),
            ("sourceAddress", json!("2001:db8::11")),
            ("sourceAddress", json!("192.0.2.11/24")),
            ("flowSpec", json!({"maxRoutes": 0})),
            ("flowSpec", json!({"communities": ["seven"]})),
            ("asn", json!(23456)),
            ("localAsn", json!(0)),
            ("holdTime", json!("2s")),
            ("gracefulRestart", json!({"time": "100ms"})),
            ("bfd", json!({"multiplier": 1})),
            ("passwordSecret", json!({"key": "../token"})),
            ("communities", json!(["65536:1"])),
            ("communities", json!([""])),
        ] {
            let error = admit(field, value).unwrap_err();
            assert!(error.contains(&format!("spec.{field}")), "{error}");
        }
    }
}
