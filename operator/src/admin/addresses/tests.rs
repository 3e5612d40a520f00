//! Tests the lookup of addresses on an index that is built from YAML files.

use sluice_index::{Index, Node};
use sluice_lint::machine::{Interface, Machine};
use sluice_source::directory::Directory;

use super::*;
use crate::fleet_status::address_facts::AddressFacts;

const OBJECTS: [(&str, &str, &str); 7] = [
    ("XdpAddressSet", "geo", "files: [countries.csv], countries: [NL]"),
    ("XdpAddressSet", "names", "files: [systems.csv], lookupOnly: true"),
    ("XdpAddressSet", "outer", "sets: [inner], except: [192.0.2.8]"),
    (
        "XdpAddressSet",
        "inner",
        "files: [list.txt], entries: [{cidr: 192.0.2.7, comment: scans, expiresAt: '2099-01-01T00:00:00Z'}, \
         {cidr: 192.0.2.7, expiresAt: '2001-01-01T00:00:00Z'}]",
    ),
    (
        "XdpFilter",
        "first",
        "priority: 9, rules: [{name: friend, comment: the office, action: Pass, match: {sources: {cidrs: [192.0.2.9]}}}]",
    ),
    (
        "XdpFilter",
        "edge",
        "rules: [{name: dns, action: Drop, match: {destinationPorts: [53]}}, \
         {name: listed, action: Drop, match: {sources: {sets: [outer]}}}, \
         {name: net, action: Drop, mode: Audit, match: {sources: {cidrs: [192.0.2.0/24]}}}]",
    ),
    ("XdpFilter", "last", "defaultAction: Drop, allowEstablished: false"),
];

fn status() -> FleetStatus {
    let place = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(place.path().join(name), text).unwrap();
    for (kind, name, spec) in OBJECTS {
        let interfaces = if kind == "XdpFilter" { "interfaces: {names: [eth0]}, " } else { "" };
        let head = format!("apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}");
        write(&format!("{name}.yaml"), &format!("{{{head}, spec: {{{interfaces}{spec}}}}}"));
    }
    write("list.txt", "192.0.2.0/28\n");
    write("countries.csv", "198.18.0.0,198.18.2.255,NL\n198.18.4.0,198.18.4.255,GB\n");
    write("systems.csv", "198.18.0.0/16,64500,Example\n");
    write("fleet.yaml", "{adminNetworks: [203.0.113.0/24], clusterNetworks: [10.244.0.0/16]}");
    let mut index = Index::default();
    index.set_time(jiff::Timestamp::now().as_millisecond());
    index.set_node("edge-1", Node { addresses: [IpAddr::from([198, 51, 100, 1])].into(), ..Node::default() });
    index.update(Directory::new(place.path()).read().unwrap().into());
    let mut status = FleetStatus::default();
    status.addresses = AddressFacts::of(&index, &index.snapshot()).into();
    status
}

/// The request also has other addresses, whose rules must not appear.
fn rules_of(
    facts: &AddressFacts,
    machines: &[Machine],
    address: IpAddr,
    all_rules: bool,
) -> Vec<AddressRule> {
    let addresses = [address, [192, 0, 2, 9].into(), "2001:db8::9".parse().unwrap()].into();
    rules::of(&rules::Candidates::of(facts, &addresses, all_rules), machines, address)
}

#[test]
fn rules_are_found_in_order_until_one_decides() {
    let facts = status().addresses;
    for (address, all_rules, expected) in [
        ("192.0.2.7", true, "dns [destination ports] []; listed [] [outer, inner]; _default [] []"),
        ("192.0.2.7", false, "listed [] [outer, inner]; _default [] []"),
        ("192.0.2.8", false, "net [] []; _default [] []"),
        ("192.0.2.9", true, "friend [] []"),
        ("2001:db8::1", false, "_default [] []"),
    ] {
        let words = |rule: AddressRule| {
            format!("{} [{}] [{}]", rule.rule, rule.conditions.join(", "), rule.sets.join(", "))
        };
        let found: Vec<_> =
            rules_of(&facts, &[], address.parse().unwrap(), all_rules).into_iter().map(words).collect();
        assert_eq!(found.join("; "), expected, "{address}");
    }
}

#[test]
fn a_rule_has_its_comment() {
    let rules = rules_of(&status().addresses, &[], [192, 0, 2, 9].into(), false);
    assert_eq!(rules[0].comment, "the office");
}

#[test]
fn a_pass_hides_a_later_filter_only_where_the_nodes_run_both() {
    let facts = status().addresses;
    for (attached, expected) in [(vec![0, 1, 2], &["friend"][..]), (vec![1], &["friend", "listed"])] {
        let machine = Machine {
            filters: facts.filters.iter().map(AsRef::as_ref).collect(),
            interfaces: vec![Interface {
                name: "eth0".into(),
                is_outward: true,
                lacks_ethernet: false,
                filters: attached,
            }],
            ..Machine::default()
        };
        let found = rules_of(&facts, &[machine], [192, 0, 2, 9].into(), false);
        assert_eq!(Vec::from_iter(found.iter().map(|one| one.rule.as_str())), expected);
    }
}

#[test]
fn a_listing_names_its_entry_or_list() {
    let addresses = ["192.0.2.7", "192.0.2.99", "2001:db8::7"].map(|text| text.parse().unwrap());
    let found = listings::of(&status().addresses, addresses);
    assert_eq!(addresses.map(|address| found[&address].len()), [2, 0, 0]);
    let found: Vec<_> = found[&addresses[0]]
        .iter()
        .map(|one| (&*one.set, &*one.list, &*one.prefix, &*one.comment, one.expires))
        .collect();
    assert_eq!(
        found,
        [
            ("inner", "", "192.0.2.7/32", "scans", 4_070_908_800_000),
            ("inner", "list.txt", "192.0.2.0/28", "", 0)
        ]
    );
}

#[test]
fn databases_name_the_origin_of_an_address_whether_or_not_a_set_selects_it() {
    let facts = status().addresses;
    for (address, origin, listed) in [
        ("198.18.2.7", "NL, AS64500 Example", "geo 198.18.2.0/24 NL"),
        ("198.18.4.7", "GB, AS64500 Example", ""),
        ("192.0.2.99", "", ""),
    ] {
        let address = address.parse().unwrap();
        let words =
            |one: &sluice_proto::v1::AddressListing| format!("{} {} {}", one.set, one.prefix, one.comment);
        assert_eq!(facts.origin(address).to_string(), origin);
        assert_eq!(origins::of(&facts, address).is_some(), !origin.is_empty());
        assert_eq!(listings::of(&facts, [address])[&address].iter().map(words).collect::<String>(), listed);
    }
}

#[test]
fn a_batch_of_drops_gets_the_origin_of_each_source_once() {
    use sluice_proto::v1::{Drop, DropBatch, DropSample};

    let ethernet = [&[0; 12][..], &[8, 0]].concat();
    let gre = [0x45, 0, 0, 20, 0, 0, 0, 0, 64, 47, 0, 0, 198, 18, 4, 7, 192, 0, 2, 1];
    let sample =
        DropSample { packet: [&ethernet[..], &gre[..]].concat(), length: 34, ..DropSample::default() };
    let batch = DropBatch {
        drops: vec![Drop { sample: Some(sample), ..Drop::default() }; 2],
        ..DropBatch::default()
    };
    let found = origins::of_sources(&status().addresses, &batch);
    assert_eq!(
        found.iter().map(|one| (&*one.address, &*one.country, one.asn)).collect::<Vec<_>>(),
        [("198.18.4.7", "GB", 64500)]
    );
}

#[test]
fn own_addresses_and_open_ports_are_reported() {
    let status = status();
    let report = |prefix: &str| {
        let request = LookUpAddressesRequest { prefixes: vec![prefix.to_owned()], all_rules: false };
        look_up(&status, &Visibility::all(), &request).map(|mut reports| reports.remove(0))
    };
    for prefix in
        ["198.51.100.1/32", "198.51.0.0/16", "10.244.3.3/32", "203.0.113.5/32", "203.0.0.0/8", "0.0.0.0/0"]
    {
        assert_ne!(report(prefix).unwrap().own, "", "{prefix}");
    }
    let (stranger, admin) = (report("198.51.100.2/32").unwrap(), report("203.0.113.5/32").unwrap());
    let reaches_ssh = |report: &AddressReport| report.open_ports.contains(&"TCP 22".to_owned());
    assert_eq!((stranger.own.as_str(), reaches_ssh(&stranger), reaches_ssh(&admin)), ("", false, true));
    assert!(report("nonsense").is_err());
}

#[test]
fn loopback_and_link_local_addresses_count_as_the_fleets_own() {
    let status = status();
    for (prefix, is_own) in [
        ("127.0.0.1/32", true),
        ("::1/128", true),
        ("169.254.1.1/32", true),
        ("fe80::1/128", true),
        ("fe00::/8", true),
        ("2001:db8::1/128", false),
    ] {
        assert_eq!(describe_own_address(&status, prefix.parse().unwrap()).is_some(), is_own, "{prefix}");
    }
}
