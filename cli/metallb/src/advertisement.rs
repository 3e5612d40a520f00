//! Reads L2Advertisements and BGPAdvertisements, and resolves their pools and communities.

use std::collections::{BTreeMap, BTreeSet};

use crate::Input;
use crate::field::Field;
use crate::peer::Peer;
use crate::pool::Pool;
use crate::report::Result;
use crate::selector::Selector;

const COMMUNITY: &str = "a community such as \"64512:100\" or \"large:64512:1:100\"";

const MAX_INTERFACE_NAME_BYTES: usize = 127;
/// The numbers of the well-known communities of RFC 1997.
const WELL_KNOWN_ASN: u32 = 0xffff;
const NO_EXPORT: u32 = 0xff01;
const NO_ADVERTISE: u32 = 0xff02;

/// Communities in Sluice's notation, by the name that a Community object gives them.
type Aliases<'a> = BTreeMap<&'a str, String>;

#[derive(Default)]
pub struct Advertisement<'a> {
    pub is_bgp: bool,
    pub nodes: Selector<'a>,
    /// Empty means all interfaces.
    pub interfaces: Vec<&'a str>,
    pub communities: Vec<String>,
    pub local_preference: Option<u32>,
    /// Positions in the list of all pools.
    pub pools: BTreeSet<usize>,
    /// Empty means all peers.
    peers: BTreeSet<&'a str>,
}

impl Advertisement<'_> {
    /// Whether the advertisement sends its pools to this peer.
    pub fn reaches(&self, peer: &Peer) -> bool {
        self.is_bgp && (self.peers.is_empty() || self.peers.contains(peer.object.name.as_str()))
    }
}

pub fn read_all<'a>(input: &'a Input, pools: &[Pool<'a>]) -> Result<Vec<Advertisement<'a>>> {
    let aliases = aliases(input)?;
    let mut advertisements = Vec::new();
    for object in input.of_kind("L2Advertisement") {
        advertisements.push(read_layer2(&object.spec()?, input, pools)?);
    }
    for object in input.of_kind("BGPAdvertisement") {
        advertisements.push(read_bgp(&object.spec()?, input, pools, &aliases)?);
    }
    Ok(advertisements)
}

fn read_layer2<'a>(spec: &Field<'a>, input: &Input, pools: &[Pool<'a>]) -> Result<Advertisement<'a>> {
    spec.get("preferredNodeSelectors")?
        .note_if_enabled("Sluice prefers no node", "narrow the pool's nodeSelector if necessary");
    let interfaces = spec.get("interfaces")?.list(interface)?;
    Ok(Advertisement { interfaces, ..read_common_fields(spec, input, pools)? })
}

fn read_bgp<'a>(
    spec: &Field<'a>,
    input: &Input,
    pools: &[Pool<'a>],
    aliases: &Aliases,
) -> Result<Advertisement<'a>> {
    for (key, host_length) in [("aggregationLength", 32), ("aggregationLengthV6", 128)] {
        let field = spec.get(key)?;
        if field.number(0..=host_length)? != Some(host_length) && !field.value.is_null() {
            field.note("Sluice announces only host routes", "let the router accept and aggregate them");
        }
    }
    spec.get("asPathPrepend")?.note_if_enabled(
        "Sluice does not prepend its AS number",
        "set a community, and let the router do that",
    );

    let expected = format!("{COMMUNITY}, or add the Community that defines this name");
    let resolve = |text: &str| aliases.get(text).cloned().or_else(|| community(text));
    Ok(Advertisement {
        is_bgp: true,
        communities: spec.get("communities")?.list(|field| field.parse(&expected, resolve))?,
        local_preference: spec.get("localPref")?.number(0..=u32::MAX)?,
        peers: read_references(&spec.get("peers")?, input, "BGPPeer")?.into_iter().collect(),
        ..read_common_fields(spec, input, pools)?
    })
}

/// Reads the fields that both kinds have.
fn read_common_fields<'a>(spec: &Field<'a>, input: &Input, pools: &[Pool<'a>]) -> Result<Advertisement<'a>> {
    let names = read_references(&spec.get("ipAddressPools")?, input, "IPAddressPool")?;
    let selectors = spec.get("ipAddressPoolSelectors")?.list(Selector::read)?;
    let services = spec.get("serviceSelectors")?;
    let nodes = spec.get("nodeSelectors")?;
    if !services.list(Selector::read)?.is_empty() {
        services.note(
            "Sluice announces every Service of a pool",
            "move the other Services to a pool of their own",
        );
    }
    Ok(Advertisement {
        pools: select_pools(pools, &names, &selectors),
        nodes: Selector::any_of(&nodes.list(Selector::read)?, &nodes),
        ..Advertisement::default()
    })
}

/// Returns the positions of the selected pools. `pools` is sorted by name.
fn select_pools(pools: &[Pool], names: &[&str], selectors: &[Selector]) -> BTreeSet<usize> {
    if names.is_empty() && selectors.is_empty() {
        return (0..pools.len()).collect();
    }
    let mut selected = BTreeSet::new();
    for &name in names {
        if let Ok(index) = pools.binary_search_by(|pool| pool.object.name.as_str().cmp(name)) {
            selected.insert(index);
        }
    }
    for (index, pool) in pools.iter().enumerate() {
        let labels = &pool.object.value["metadata"]["labels"];
        if selectors.iter().any(|selector| selector.matches(labels)) {
            selected.insert(index);
        }
    }
    selected
}

/// Returns the advertisements of each pool, in the order of the pools.
pub fn by_pool<'a, 'b>(
    advertisements: &'b [Advertisement<'a>],
    pools: &[Pool],
) -> Vec<Vec<&'b Advertisement<'a>>> {
    let mut lists = vec![Vec::new(); pools.len()];
    for advertisement in advertisements {
        for &index in &advertisement.pools {
            lists[index].push(advertisement);
        }
    }
    lists
}

/// Reads a list of object names, and adds a note for each name that the input lacks.
fn read_references<'a>(list: &Field<'a>, input: &Input, kind: &'static str) -> Result<Vec<&'a str>> {
    list.list(|field| {
        let name = field.text()?;
        if !input.contains(kind, name) {
            field.note(&format!("the input has no {kind} {name:?}"), "add it, or remove the reference");
        }
        Ok(name)
    })
}

fn interface<'a>(field: &Field<'a>) -> Result<&'a str> {
    field.text_where("an interface name such as eth1", is_interface_name)
}

fn is_interface_name(name: &str) -> bool {
    let has_valid_characters = name.bytes().all(|byte| byte.is_ascii_graphic() && !b"/:".contains(&byte));
    has_valid_characters && name.len() <= MAX_INTERFACE_NAME_BYTES && !["", ".", ".."].contains(&name)
}

fn aliases(input: &Input) -> Result<Aliases<'_>> {
    let mut aliases = Aliases::new();
    for object in input.of_kind("Community") {
        object.spec()?.get("communities")?.list(|alias| {
            let name_field = alias.get("name")?;
            let name = name_field.text()?;
            let value = alias.get("value")?.parse(COMMUNITY, community)?;
            if aliases.insert(name, value).is_some() {
                return Err(name_field.wrong("a name that no other community has"));
            }
            Ok(())
        })?;
    }
    Ok(aliases)
}

/// Returns a community in Sluice's notation.
fn community(text: &str) -> Option<String> {
    let large = text.strip_prefix("large:");
    let numbers: Vec<u32> =
        large.unwrap_or(text).split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    match (large, &numbers[..]) {
        (None, [WELL_KNOWN_ASN, NO_EXPORT]) => Some("no-export".to_owned()),
        (None, [WELL_KNOWN_ASN, NO_ADVERTISE]) => Some("no-advertise".to_owned()),
        (None, [asn @ ..=0xffff, value @ ..=0xffff]) => Some(format!("{asn}:{value}")),
        (Some(_), [asn, function, value]) => Some(format!("{asn}:{function}:{value}")),
        _ => None,
    }
}
