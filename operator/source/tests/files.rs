//! Tests policy and fleet files as people and tools write them.

use std::path::Path;

use sluice_index::{IndexEntry, Policy};
use sluice_source::directory::{parse_documents, parse_fleet, read_limited};

const FILTER: &str = "\
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules:
  - name: r
    action: Drop
    match:
      protocols: [TCP]
      destinationPorts: [\"80\"]
      sources: {cidrs: [192.0.2.7/32]}
";

#[track_caller]
fn policies(text: &str) -> Vec<Policy> {
    let decoded = read_limited(text.as_bytes()).expect(text);
    let documents = parse_documents(Path::new("a.yaml"), &decoded).expect(text);
    let admit = |document: &sluice_source::directory::Document| {
        let entry =
            IndexEntry::admit(None, 0, &document.key, &document.object, sluice_index::Platform::Machines);
        entry.last_valid.unwrap_or_else(|| panic!("{:?}", entry.errors))
    };
    documents.iter().map(admit).collect()
}

#[track_caller]
fn problems(text: &str) -> String {
    let problems = parse_documents(Path::new("a.yaml"), text).expect_err(text);
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

fn as_list(object: &str) -> String {
    format!("apiVersion: v1\nkind: List\nitems:\n- {}", object.trim_end().replace('\n', "\n  "))
}

#[test]
fn streams_and_lists_yield_the_same_policy() {
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: web}\n";
    let exported = FILTER.replace("name: edge", "name: edge, uid: u, generation: 7") + "status: {later: 1}\n";
    for text in [
        format!("# head\n---\n{FILTER}---\n# nothing\n---\n"),
        format!("{namespace}--- # second\n{FILTER}...\n"),
        format!("%YAML 1.2\n---\n{FILTER}...\n---\nkind: Kustomization\n"),
        format!("\u{feff}{namespace}---\n\u{feff}{FILTER}"),
        format!("apiVersion: bpfman.io/v1alpha1\nkind: XdpProgram\n---\n{FILTER}"),
        format!("{}{FILTER}", "---\n".repeat(2000)),
        FILTER.replace('\n', "\r\n"),
        as_list(FILTER),
        as_list(&exported),
    ] {
        assert_eq!(policies(&text), policies(FILTER), "{text}");
    }
    assert!(
        parse_documents(Path::new("kustomization.yaml"), "resources: [a.yaml]\n")
            .expect("skipped")
            .is_empty()
    );
}

#[test]
fn usual_spellings_yield_the_same_policy() {
    for (from, to) in [("\"80\"", "80"), ("TCP", "tcp"), ("TCP", "6"), ("192.0.2.7/32", "192.0.2.7")] {
        assert_eq!(policies(&FILTER.replace(from, to)), policies(FILTER), "{to}");
    }
    let limited = |rate| {
        FILTER
            .replace("Drop", &format!("RateLimit\n    rateLimit: {{packetsPerSecond: {rate}, burst: 9000}}"))
    };
    assert_eq!(policies(&limited("1e+06")), policies(&limited("1000000")));
    assert!(problems(&limited("1.5")).contains("found the number 1.5: write a whole number"));
}

#[test]
fn set_takes_as_numbers_with_and_without_their_prefix() {
    let set = |spec: &str| {
        format!(
            "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {{name: s}}\nspec: {{{spec}}}\n"
        )
    };
    let [Policy::Set(read)] = &policies(&set("asns: [AS64501, 64500, as64500, 4200000000]"))[..] else {
        panic!("one set")
    };
    assert_eq!(read.asns, [64500, 64501, 4_200_000_000]);
}

#[test]
fn set_takes_countries_and_excepts_other_sets() {
    let text = "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {name: s}\n\
                spec: {countries: [NO, nl], except: [office, 192.0.2.7]}\n";
    let [Policy::Set(set)] = &policies(text)[..] else { panic!("one set") };
    assert_eq!(set.countries, ["NL", "NO"]);
    assert_eq!(
        (&set.except_sets[..], set.except[0].to_string().as_str()),
        (&["office".to_owned()][..], "192.0.2.7/32")
    );
}

#[test]
fn one_anchor_may_be_used_often_but_not_explode() {
    let uses: String =
        (0..200).map(|n| format!("  - {{name: r{n}, action: Drop, match: {{sourcePorts: *p}}}}\n")).collect();
    assert_eq!(policies(&(FILTER.replace("[\"80\"]", "&p [\"80\"]") + &uses)).len(), 1);
    let levels: String =
        (1..12).map(|n| format!("a{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9))).collect();
    assert!(problems(&format!("a0: &a0 x\n{levels}")).contains("aliases expand to too many values"));
}

#[test]
fn errors_name_the_line_the_field_and_the_fix() {
    for (from, to, expected) in [
        ("XdpFilter", "XdpFiler", "a.yaml:2: kind is \"XdpFiler\": did you mean XdpFilter?"),
        ("sluice.dev/v1alpha1", "v1", "a.yaml:1: XdpFilter: apiVersion is \"v1\": write sluice.dev/v1alpha1"),
        ("  rules", "\u{a0} rules", "line 6 has a no-break space: write an ordinary space"),
        ("kind: XdpFilter", "kind: \u{a0}XdpFilter", "line 2 has a no-break space"),
        ("name: edge", "", "a.yaml:3: XdpFilter: metadata.name is missing"),
        ("  rules", "  ruls", "a.yaml:6: XdpFilter/edge: unknown field spec.ruls: did you mean rules?"),
        (
            "      sources",
            "    sources",
            "a.yaml:12: XdpFilter/edge: unknown field spec.rules[0].sources: it belongs under spec.rules[0].match:",
        ),
        ("    match:\n", "    match:\n      mode: Audit\n", "it belongs under spec.rules[0]:"),
        (
            "{cidrs: [192.0.2.7/32]}",
            "[192.0.2.7/32]",
            "a.yaml:12: XdpFilter/edge: spec.rules[0].match.sources: found a list: write sources: {cidrs: [...]}",
        ),
        (
            "[TCP]",
            "TCP",
            "a.yaml:10: XdpFilter/edge: spec.rules[0].match.protocols: found \"TCP\": write protocols: [...]",
        ),
        ("[eth0]", "", "names: is empty"),
        (
            "Drop",
            "drop",
            "a.yaml:8: XdpFilter/edge: spec.rules[0].action: found \"drop\": write one of Drop, Pass",
        ),
        ("    action: Drop\n", "", "a.yaml:7: XdpFilter/edge: spec.rules[0].action: is missing"),
        ("protocols: [TCP]", "etherTypes: [8100]", "write the value in quotes"),
        ("protocols: [TCP]", "icmp: [{type: 300}]", "write a whole number from 0 to 255"),
        ("name: edge", "name: edge, labels: {a: 1}", "metadata.labels.a: found the number 1"),
        ("    match:", "    action: Pass\n    match:", "a.yaml:9:5: spec.rules[0].action is given twice"),
        ("[eth0]", "[eth0", "invalid YAML: brackets"),
        ("    action", "\taction", "invalid YAML: a tab"),
    ] {
        let found = problems(&FILTER.replace(from, to));
        assert!(found.contains(expected), "{to}: {found}");
    }
}

#[test]
#[should_panic(expected = "spec.rules[0].match.protocols: is empty: add a value")]
fn a_match_field_without_a_value_fails_validation() {
    policies(&FILTER.replace("[TCP]", ""));
}

#[test]
fn the_error_for_a_bare_duration_suggests_a_unit() {
    for (kind, spec) in [
        ("XdpProtection", "interfaces: {names: [eth0]}, holdDown: 90"),
        ("XdpAddressSet", "feeds: [{url: 'https://feeds.example/', interval: 90}]"),
    ] {
        let text = format!(
            "{{apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: a}}, spec: {{{spec}}}}}"
        );
        let found = problems(&text);
        assert!(found.ends_with("found the number 90: write a duration with a unit, such as 90s"), "{found}");
    }
}

#[test]
fn lines_are_counted_across_documents_and_list_items() {
    let broken = FILTER.replace("Drop", "Deny");
    assert!(problems(&format!("{FILTER}---\n---\n{broken}")).starts_with("a.yaml:22: "));
    assert!(problems(&as_list(&broken)).starts_with("a.yaml:11: "));
}

#[test]
fn fleet_takes_protocol_names_bare_addresses_and_exponents() {
    let fleet = |protocol: &str, address: &str, burst: &str| {
        let text = format!(
            "failsafe: {{burst: {burst}, ports: [{{port: 22, protocol: {protocol}, sources: [{address}]}}]}}\n\
             addressPools: [{{name: a, prefixes: [{address}]}}]\nclusterNetworks: [{address}]\n"
        );
        parse_fleet(Path::new("fleet.yaml"), &text).expect("a fleet")
    };
    assert_eq!(fleet("udp", "192.0.2.7", "1e+06"), fleet("17", "192.0.2.7/32", "1000000"));
}

#[test]
fn admin_networks_restrict_only_the_ssh_port() {
    let fleet =
        parse_fleet(Path::new("fleet.yaml"), "adminNetworks: [192.0.2.7, 10.0.0.0/8]").expect("a fleet");
    for entry in &fleet.failsafe.ports {
        assert_eq!(
            entry.sources,
            if entry.port == 22 { Vec::from_iter(fleet.admin_prefixes()) } else { Vec::new() }
        );
    }
    for (text, expected) in [
        ("adminNetworks: [10.0.0.1/8]", "adminNetworks[0]: \"10.0.0.1/8\" has host bits set"),
        ("{adminNetworks: [10.0.0.1], failsafe: {ports: []}}", "lacks TCP port 22"),
        (&format!("adminNetworks: {:?}", ["a.example"; 33]), "has 33 entries: write at most 32"),
        (&format!("adminNetworks: [{}]", "ü".repeat(50_000)), "home.example.org"),
    ] {
        let found = parse_fleet(Path::new("fleet.yaml"), text).expect_err(text)[0].to_string();
        assert!(found.contains(expected) && found.len() < 400, "{found}");
    }
}

#[test]
fn fleet_errors_name_the_line_the_field_and_the_fix() {
    for (text, expected) in [
        ("# a\nfailsafe:\n  burst: 0\n", "fleet.yaml:3: failsafe.burst: 0 blocks all failsafe traffic"),
        ("addressPool: []\n", "fleet.yaml:1:1: unknown field addressPool: did you mean addressPools?"),
        ("failsafe: {rate: much}\n", "fleet.yaml:1:12: unknown field failsafe.rate: write one of ports, "),
        (
            "failsafe: {ports: [{port: ssh}]}",
            "failsafe.ports[0].port: found \"ssh\": write a whole number from 0 to 65535",
        ),
        ("failsafe: {ports: [{port: 1, protocol: x}]}", "protocol: found \"x\": write TCP, UDP"),
        ("clusterNetworks: [x]", "clusterNetworks[0]: found \"x\": write a prefix"),
        ("addressPools: 7", "addressPools: found \"7\": write a list"),
    ] {
        let found = parse_fleet(Path::new("fleet.yaml"), text).expect_err(text)[0].to_string();
        assert!(found.contains(expected), "{text}: {found}");
    }
}

#[test]
fn text_is_decoded_and_endless_input_is_rejected() {
    let utf16: Vec<u8> = format!("\u{feff}{FILTER}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read_limited(&utf16[..]).expect("text"), FILTER);
    assert!(read_limited(&b"# B\xfcro\na: b\n"[..]).is_ok());
    assert!(
        read_limited(&b"a: b\nc: B\xfcro\n"[..]).expect_err("Latin-1").starts_with("line 2 is not UTF-8")
    );
    assert!(
        read_limited(std::io::repeat(b'#')).expect_err("endless").contains("more than the 4 MiB allowed")
    );
}

/// Earlier releases accepted these spellings, and the parsers' later versions reject them by default.
#[test]
fn a_fleet_may_quote_numbers_and_pad_prefixes_with_zeros() {
    let text = "
sampling: {maxSamplesPerSecond: '4000'}
restrictFailsafePorts: 'true'
adminNetworks: [010.0.0.0/08]
clusterNetworks: [010.0.0.0/08]
failsafe: {ports: [{port: 22, protocol: TCP, sources: [010.0.0.0/08]}]}
sflow: {listen: '0.0.0.0:6343', senders: [010.0.0.0/08]}
";
    let fleet = parse_fleet(Path::new("fleet.yaml"), text).unwrap();
    assert_eq!(fleet.sampling.max_samples_per_second, 4000);
    assert!(fleet.restrict_failsafe_ports);
    let expected: Vec<ipnet::IpNet> = vec!["10.0.0.0/8".parse().unwrap()];
    assert_eq!(fleet.admin_prefixes().collect::<Vec<_>>(), expected);
    assert_eq!(fleet.cluster_networks, expected);
    assert_eq!(fleet.failsafe.ports[0].sources, expected);
    assert_eq!(fleet.sflow.senders, expected);
}
