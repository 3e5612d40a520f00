//! Converts the session settings of BGPPeers.

use std::net::IpAddr;

use serde_json::{Value, json};

use crate::addresses::address;
use crate::field::Field;
use crate::object::Object;
use crate::report::Result;
use crate::selector::Selector;
use crate::timers::{self, Profiles};
use crate::{Input, password};

/// RFC 6793 reserves this AS number.
const AS_TRANS: u32 = 23456;
/// The field, the difference and the action.
const UNSUPPORTED: [[&str; 3]; 2] = [
    ["routerID", "Sluice chooses each node's router ID", "check that the router expects no particular ID"],
    ["connectTime", "Sluice chooses the delay between connection attempts", "no action is needed"],
];

pub struct Peer<'a> {
    pub object: &'a Object,
    pub address: IpAddr,
    pub spec: Value,
    /// A shell command that prints the password.
    pub password_source: Option<String>,
    /// False if the session's IP families depend on MetalLB's version and mode.
    pub has_explicit_families: bool,
}

/// Leaves out the peers with which Sluice cannot have a session.
pub fn read_all(input: &Input) -> Result<Vec<Peer<'_>>> {
    let profiles = timers::bfd_profiles(input)?;
    input.of_kind("BGPPeer").filter_map(|object| read(object, &profiles).transpose()).collect()
}

fn read<'a>(object: &'a Object, profiles: &Profiles) -> Result<Option<Peer<'a>>> {
    let spec = object.spec()?;
    for [key, difference, action] in UNSUPPORTED {
        spec.get(key)?.note_if_enabled(difference, action);
    }
    let is_enabled = |key| Ok(spec.get(key)?.flag()? == Some(true));
    let overriding_asn = spec.get("localASN")?.optional(asn)?;
    let default_asn = asn(&spec.get("myASN")?)?;
    let local_asn = overriding_asn.unwrap_or(default_asn);
    let address = router_address(&spec)?;
    let asn = router_asn(&spec, local_asn)?;
    let selectors = spec.get("nodeSelectors")?;
    let nodes = Selector::any_of(&selectors.list(Selector::read)?, &selectors);
    let password_source = password::source(&spec)?;
    let bfd = spec
        .get("bfdProfile")?
        .optional(|field| field.parse("the name of a BFDProfile in the input", |name| profiles.get(name)))?;
    let has_one_family = is_enabled("disableMP")?;
    let has_both_families = is_enabled("dualStackAddressFamily")?;
    let cidrs = match address {
        Some(address) if has_one_family && !has_both_families => {
            Some([if address.is_ipv4() { "0.0.0.0/0" } else { "::/0" }])
        }
        _ => None,
    };

    let converted = json!({
        "address": address,
        "sourceAddress": source_address(&spec, address)?,
        "port": spec.get("peerPort")?.number(1..=65535)?,
        "asn": asn,
        "localAsn": local_asn,
        "nodeSelector": (!nodes.is_everything()).then(|| nodes.to_json()),
        "multihop": is_enabled("ebgpMultiHop")?.then_some(true),
        "holdTime": timers::hold_time(&spec)?,
        "gracefulRestart": {"enabled": is_enabled("enableGracefulRestart")?},
        "bfd": bfd,
        "passwordSecret": password_source.as_ref().map(|_| json!({"key": object.new_name()})),
        "cidrs": cidrs,
    });
    // The functions that found no address or no AS number have added a note.
    let (Some(address), Some(_)) = (address, asn) else { return Ok(None) };
    let has_explicit_families = has_one_family || has_both_families;
    Ok(Some(Peer { object, address, spec: converted, password_source, has_explicit_families }))
}

fn asn(field: &Field) -> Result<u32> {
    let number = field.number(1..=u32::MAX - 1)?.filter(|number| *number != AS_TRANS);
    number.ok_or_else(|| field.wrong("an AS number that is not reserved, such as 64512"))
}

/// Returns `None`, with a note, if the peer accepts any external AS number.
fn router_asn(spec: &Field, local_asn: u32) -> Result<Option<u32>> {
    let fixed = spec.get("peerASN")?;
    let dynamic = spec.get("dynamicASN")?;
    match (dynamic.optional(Field::text)?, fixed.is_set()) {
        (None, _) => asn(&fixed).map(Some),
        (Some("internal"), false) => Ok(Some(local_asn)),
        (Some("external"), false) => {
            Ok(left_out(&dynamic, "needs the router's AS number", "write peerASN instead"))
        }
        _ => Err(dynamic.wrong("internal or external, and only without peerASN")),
    }
}

/// Returns `None`, with a note, if Sluice cannot reach the router in the configured way.
fn router_address(spec: &Field) -> Result<Option<IpAddr>> {
    const USE_ADDRESS: &str = "write a routable address of the router in peerAddress";
    let field = spec.get("peerAddress")?;
    let interface = spec.get("interface")?;
    let vrf = spec.get("vrf")?;
    if vrf.is_set() {
        return Ok(left_out(&vrf, "has no sessions in a VRF", "let a routing daemon export the VIPs"));
    }

    if interface.is_set() {
        return Ok(left_out(&interface, "has no unnumbered BGP", USE_ADDRESS));
    }
    let address = field.parse("an IP address such as 192.0.2.1", address)?;
    let is_link_scoped = match address {
        IpAddr::V4(address) => address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };

    if is_link_scoped || address.is_loopback() || address.is_multicast() || address.is_unspecified() {
        return Ok(left_out(
            &field,
            &format!("does not peer with the special address {address}"),
            USE_ADDRESS,
        ));
    }
    Ok(Some(address))
}

fn source_address(spec: &Field, router: Option<IpAddr>) -> Result<Option<IpAddr>> {
    let has_router_family =
        |source: &IpAddr| router.is_none_or(|router| router.is_ipv4() == source.is_ipv4());
    spec.get("sourceAddress")?.optional(|field| {
        field.parse("an address in the IP family of peerAddress", |text| {
            address(text).filter(has_router_family)
        })
    })
}

/// Adds the note that the peer was not imported. Always returns `None`.
fn left_out<T>(field: &Field, cause: &str, action: &str) -> Option<T> {
    field.note(&format!("the peer was not imported because Sluice {cause}"), action);
    None
}
