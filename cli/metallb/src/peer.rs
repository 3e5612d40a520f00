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
    let found = object.spec()?;
    for [key, difference, action] in UNSUPPORTED {
        found.get(key)?.unsupported(difference, action);
    }
    let flag = |key| Ok(found.get(key)?.flag()? == Some(true));
    let local_asn = found.get("localASN")?.optional(asn)?.unwrap_or(asn(&found.get("myASN")?)?);
    let (address, asn) = (router_address(&found)?, router_asn(&found, local_asn)?);
    let selectors = found.get("nodeSelectors")?;
    let nodes = Selector::any_of(&selectors.list(Selector::read)?, &selectors);
    let password_source = password::source(&found)?;
    let bfd = found
        .get("bfdProfile")?
        .optional(|field| field.parse("the name of a BFDProfile in the input", |name| profiles.get(name)))?;
    let (has_one_family, has_both_families) = (flag("disableMP")?, flag("dualStackAddressFamily")?);
    let own_family = address.map(|address| [if address.is_ipv4() { "0.0.0.0/0" } else { "::/0" }]);
    let spec = json!({
        "address": address,
        "sourceAddress": source_address(&found, address)?,
        "port": found.get("peerPort")?.number(1..=65535)?,
        "asn": asn,
        "localAsn": local_asn,
        "nodeSelector": (!nodes.is_everything()).then(|| nodes.to_json()),
        "multihop": flag("ebgpMultiHop")?.then_some(true),
        "holdTime": timers::hold_time(&found)?,
        "gracefulRestart": {"enabled": flag("enableGracefulRestart")?},
        "bfd": bfd,
        "passwordSecret": password_source.as_ref().map(|_| json!({"key": object.new_name()})),
        "cidrs": own_family.filter(|_| has_one_family && !has_both_families),
    });
    let has_explicit_families = has_one_family || has_both_families;
    Ok(asn.and(address).map(|address| Peer { object, address, spec, password_source, has_explicit_families }))
}

fn asn(field: &Field) -> Result<u32> {
    let number = field.number(1..=u32::MAX - 1)?.filter(|number| *number != AS_TRANS);
    number.ok_or_else(|| field.wrong("an AS number that is not reserved, such as 64512"))
}

fn router_asn(spec: &Field, local_asn: u32) -> Result<Option<u32>> {
    let (fixed, dynamic) = (spec.get("peerASN")?, spec.get("dynamicASN")?);
    match (dynamic.optional(Field::text)?, fixed.is_set()) {
        (None, _) => asn(&fixed).map(Some),
        (Some("internal"), false) => Ok(Some(local_asn)),
        (Some("external"), false) => {
            Ok(left_out(&dynamic, "needs the router's AS number", "write peerASN instead"))
        }
        _ => Err(dynamic.wrong("internal or external, and only without peerASN")),
    }
}

fn router_address(spec: &Field) -> Result<Option<IpAddr>> {
    const USE_ADDRESS: &str = "write a routable address of the router in peerAddress";
    let (field, interface, vrf) = (spec.get("peerAddress")?, spec.get("interface")?, spec.get("vrf")?);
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
    let fits = |source: &IpAddr| router.is_none_or(|router| router.is_ipv4() == source.is_ipv4());
    spec.get("sourceAddress")?.optional(|field| {
        field.parse("an address in the IP family of peerAddress", |text| address(text).filter(fits))
    })
}

fn left_out<T>(field: &Field, cause: &str, action: &str) -> Option<T> {
    field.note(&format!("the peer was not imported because Sluice {cause}"), action);
    None
}
