//! Tests the warnings and the open ports of several filters on one machine.

use sluice_address_set::AddressSet;
use sluice_lint::Direction;
use sluice_lint::machine::{ContainerNetwork, Interface, Machine, Opening, PortContext, Regions, VipRules};
use sluice_plan::Fleet;
use sluice_policy::{Filter, SetDefinition, VipPort};
use sluice_problem::Reason;

const ALLOW: &str =
    "defaultAction: Drop, rules: [{name: web, action: Pass, match: {destinationPorts: [443]}}]";
const STATELESS: &str = "allowEstablished: false, defaultAction: Drop, rules: [{name: web, action: Pass, match: {destinationPorts: [443]}}]";
const WEB: &str = "rules: [{name: web, action: Pass, match: {destinationPorts: [443]}}]";
const GEO: &str = "rules: [{name: geo, action: Drop, match: {sources: {sets: [geo]}}}]";
const IPV4: &[&str] = &["192.0.2.2"];
const DUAL_STACK: &[&str] = &["192.0.2.2", "2001:db8::2"];

fn rule(action: &str, fields: &str) -> String {
    format!("rules: [{{name: r, action: {action}, match: {{{fields}}}}}]")
}

/// Names the filters `f0`, `f1` and so on.
fn filters(specs: &[&str]) -> Vec<Filter> {
    let filter = |(at, spec)| {
        let head = format!("apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {{name: f{at}}}");
        sluice_admit::filter_from_yaml(&format!(
            "{{{head}, spec: {{interfaces: {{names: [eth0]}}, {spec}}}}}"
        ))
    };
    specs.iter().enumerate().map(filter).collect()
}

fn machine<'a>(filters: &'a [Filter], addresses: &[&str]) -> Machine<'a> {
    Machine {
        name: "server",
        filters: filters.iter().collect(),
        interfaces: vec![Interface {
            name: "eth0".into(),
            is_outward: true,
            lacks_ethernet: false,
            filters: (0..filters.len()).collect(),
        }],
        addresses: addresses.iter().map(|text| text.parse().expect("an address")).collect(),
        ..Machine::default()
    }
}

fn country() -> AddressSet {
    AddressSet::collect(["198.18.0.0/23", "198.18.2.0/24"].map(|text| text.parse().expect("a prefix")))
}

#[track_caller]
fn assert_warning(machine: &Machine, expected: &str) {
    let (set, contents) =
        (SetDefinition { countries: vec!["NL".into()], ..SetDefinition::default() }, country());
    let warnings = machine.warnings(&Regions::of(&[("geo".to_owned(), set)].into(), |_| Some(&contents)));
    let warnings = Vec::from_iter(warnings.iter().map(|(_, warning)| warning.to_string()));
    assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{warnings:?} instead of {expected:?}");
    assert!(warnings.concat().contains(expected), "{warnings:?} instead of {expected:?}");
}

#[test]
fn a_rule_that_another_filter_defeats_is_reported() {
    let (mail, tcp) = (rule("Pass", "destinationPorts: [993]"), rule("Drop", "protocols: [TCP]"));
    let limit = rule("RateLimit, rateLimit: {packetsPerSecond: 100, burst: 100}", "protocols: [UDP]");
    let with = |setting: &str, spec: &str| format!("{setting}, {spec}");
    for (specs, expected) in [
        ([&with("priority: 5", ALLOW), GEO], "geo has no effect on eth0, because rule web of f0 passes"),
        ([&with("priority: 5, skipCluster: true", ALLOW), GEO], "geo misses some packets"),
        ([&with("priority: 5", WEB), GEO], "geo misses some packets"),
        (
            [&WEB.replace("[443]", "[443], protocols: [TCP]"), &tcp],
            "web has no effect on eth0, because rule r of f1",
        ),
        (
            [&with("priority: 5", ALLOW), &mail],
            "r has no effect on eth0, because the default action of f0 drops",
        ),
        ([ALLOW, &with("priority: 5, attach: {hook: TcIngress}", &mail)], "move the rule into f0"),
        (["defaultAction: Pass", ALLOW], "defaultAction has no effect"),
        ([&with("priority: 5, allowEstablished: true", GEO), &limit], "allowEstablished of f0"),
        (
            [&with("priority: 5", &rule("Pass", "sources: {cidrs: ['::/0']}")), ALLOW],
            "defaultAction misses some packets",
        ),
        ([GEO, ALLOW], ""),
        ([ALLOW, GEO], ""),
        ([ALLOW, &mail], ""),
        ([&with("allowEstablished: true", GEO), &limit], ""),
        ([&mail, ALLOW], ""),
        ([ALLOW, &with("priority: 5", GEO)], ""),
        ([ALLOW, &with("attach: {hook: TcIngress}", GEO)], ""),
        ([&with("mode: Audit", ALLOW), GEO], ""),
        ([ALLOW, &rule("Drop", "destinationPorts: [23]")], ""),
        ([&with("priority: 5", WEB), &tcp], ""),
        ([&rule("Pass", "sources: {cidrs: [198.18.0.7]}"), GEO], ""),
    ] {
        assert_warning(&machine(&filters(&specs), IPV4), expected);
    }
}

#[test]
fn a_trusted_interface_does_not_defeat_an_allow_list_for_all_interfaces() {
    let block_list = format!("defaultAction: Pass, {GEO}");
    for (spec, expected) in [
        ("defaultAction: Pass", ""),
        ("rules: [{name: all, action: Pass}]", ""),
        (&block_list, "defaultAction has no effect"),
    ] {
        let mut all = filters(&[ALLOW, spec]);
        all[0].interfaces = sluice_policy::Interfaces::every_outward();
        assert_warning(&machine(&all, IPV4), expected);
    }
}

#[test]
fn a_family_that_stays_open_is_reported() {
    let database =
        |all: &str| rule("Drop", &format!("sources: {{cidrs: [{all}]}}, destinationPorts: [5432]"));
    let (v4, v6, both) = (database("0.0.0.0/0"), database("'::/0'"), database("0.0.0.0/0, '::/0'"));
    for (specs, expected) in [
        (&[GEO][..], "FamilyOpen: geo drops only IPv4"),
        (&[GEO, ALLOW], "FamilyOpen: geo drops only IPv4"),
        (&[&v4], "r drops only IPv4"),
        (&[&v6], "r drops only IPv6"),
        (&[&v4, &v6], ""),
        (&[&both], ""),
        (&[&v4, ALLOW], ""),
        (&[&database("198.51.100.0/24")], ""),
    ] {
        assert_warning(&machine(&filters(specs), DUAL_STACK), expected);
    }
}

#[test]
fn an_outward_interface_without_an_allow_list_is_reported() {
    let all = filters(&[GEO, ALLOW, "defaultAction: Pass"]);
    for (is_outward, filters, expected) in [
        (true, vec![], "interfaces eth1 of node server"),
        (true, vec![0], "InterfaceOpen"),
        (true, vec![1], ""),
        (true, vec![2], ""),
        (false, vec![], ""),
    ] {
        let mut machine = machine(&all, IPV4);
        machine.interfaces.push(Interface {
            name: "eth1".into(),
            is_outward,
            lacks_ethernet: false,
            filters,
        });
        assert_warning(&machine, expected);
        machine.interfaces[1].lacks_ethernet = true;
        assert_warning(&machine, expected);
        machine.filters_only_ethernet = true;
        assert_warning(&machine, "");
    }
}

#[test]
fn open_ports_name_their_sources() {
    let (mut fleet, country) = (Fleet::default(), country());
    fleet.failsafe.ports.truncate(1);
    let context = PortContext { fleet: &fleet, sets: [("geo", &country)].into(), source: None };
    let friend =
        GEO.replace("[{", "[{name: friend, action: Next, match: {sources: {cidrs: [198.18.0.7]}}}, {");
    let private = rule("Drop", "sources: {except: [10.0.0.0/8]}, destinationPorts: [443]");
    let by_source_port = ALLOW.replace("[443]", "[443], sourcePorts: [53]");
    for (specs, expected) in [
        (&[][..], "[(1, 65535)] anywhere"),
        (&[ALLOW], "[(22, 22), (443, 443)] anywhere"),
        (&[ALLOW, GEO], "[(22, 22), (443, 443)] anywhere except set geo"),
        (&[&friend, ALLOW], "[(22, 22), (443, 443)] anywhere except (set geo except 198.18.0.7/32)"),
        (
            &[GEO, &ALLOW.replace("[443]", "[443], sources: {cidrs: [10.0.0.0/8, 198.18.0.0/15]}")],
            "[(22, 22)] anywhere except set geo; [(443, 443)] (10.0.0.0/8, 198.18.0.0/15) except set geo",
        ),
        (&[&private, ALLOW], "[(22, 22)] anywhere; [(443, 443)] 10.0.0.0/8"),
        (&[&by_source_port], "[(22, 22)] anywhere; [(443, 443)] anywhere?"),
    ] {
        let filters = filters(specs);
        let machine = machine(&filters, IPV4);
        let openings =
            machine.open_ports(&machine.interfaces[0], Direction::Incoming, &context).expect("few rules");
        let words = |opening: &Opening| {
            format!("{:?} {}{}", opening.ports, opening.from, if opening.is_conditional { "?" } else { "" })
        };
        let of_tcp = openings.iter().filter(|opening| opening.protocols.contains(&"TCP"));
        assert_eq!(Vec::from_iter(of_tcp.map(words)).join("; "), expected);
    }
}

#[test]
fn a_filter_on_another_interface_or_node_does_not_complete_an_allow_list() {
    for (interface, role, is_warned) in
        [("eth0", "web", false), ("eth1", "web", true), ("eth0", "mail", true)]
    {
        let mut all = filters(&["defaultAction: Pass", STATELESS]);
        all[0].interfaces.names = vec![interface.into()];
        all[0].nodes.match_labels.insert("role".into(), role.into());
        all[1].nodes.match_labels.insert("role".into(), "web".into());
        let warnings = sluice_lint::lint_all(&[&all[0], &all[1]], &Default::default(), &[]).concat();
        let has_warning = warnings.iter().any(|warning| warning.reason == Reason::AllowListIncomplete);
        assert_eq!(has_warning, is_warned, "{interface} of {role}");
    }
}

#[test]
fn a_filter_without_interfaces_completes_an_allow_list_on_any_interface() {
    let mut all = filters(&["defaultAction: Pass", STATELESS]);
    all[0].interfaces = sluice_policy::Interfaces::every_outward();
    all[0].priority = 1;
    let is_warned = |filters: &[&Filter]| {
        let warnings = sluice_lint::lint_all(filters, &Default::default(), &[]).concat();
        warnings.iter().any(|warning| warning.reason == Reason::AllowListIncomplete)
    };
    assert!(is_warned(&[&all[1]]));
    assert!(!is_warned(&[&all[0], &all[1]]));
}

#[test]
fn the_warnings_about_needed_traffic_follow_the_chain_of_each_interface() {
    for (patterns, is_on_all_nodes, is_warned) in [
        (["eth*", "bond*"], true, false),
        (["eth0", "eth1"], true, false),
        (["eth0", "bond*"], true, true),
        (["eth*", "bond*"], false, true),
    ] {
        let mut all = filters(&["defaultAction: Pass", "defaultAction: Pass", STATELESS]);
        for (filter, pattern) in all.iter_mut().zip(patterns) {
            (filter.interfaces.names, filter.interfaces.patterns) = (Vec::new(), vec![pattern.into()]);
            filter.nodes.match_labels.extend((!is_on_all_nodes).then(|| ("role".into(), "web".into())));
        }
        all[2].interfaces.names.push("eth1".into());
        let all = Vec::from_iter(&all);
        let warnings = sluice_lint::lint_all(&all, &Default::default(), &[]).concat();
        let is_incomplete = warnings.iter().any(|warning| warning.reason == Reason::AllowListIncomplete);
        let drops_cluster = sluice_lint::cluster_warning(all[2], &all[..2], &Default::default()).is_some();
        assert_eq!([is_incomplete, drops_cluster], [is_warned; 2], "{patterns:?}");
    }
}

#[test]
fn a_vip_is_closed_only_if_no_client_can_connect() {
    let default = Some("the default action of f0");
    let friends = ALLOW.replace("[443]", "[80], sources: {sets: [geo]}");
    for (spec, port, expected) in [
        (ALLOW, 443, None),
        (ALLOW, 80, default),
        (&format!("allowCluster: true, allowEstablished: true, {ALLOW}"), 80, default),
        (&format!("mode: Audit, {ALLOW}"), 80, None),
        (&rule("Drop", "destinationPorts: [80]"), 80, Some("rule r of f0")),
        (&rule("Drop", "destinations: {cidrs: [192.0.2.2]}"), 80, None),
        (GEO, 80, None),
        (&friends, 80, None),
        (&friends.replace("Pass", "Next"), 80, None),
    ] {
        let (filters, port) =
            (filters(&[spec]), VipPort { name: "web".into(), protocol: 6, port, end_port: None });
        let closing_rule =
            VipRules::of(&machine(&filters, IPV4)).closing("eth0", [203, 0, 113, 10].into(), &port);
        assert_eq!(closing_rule.as_deref(), expected, "{spec}");
    }
}

#[test]
fn a_ban_is_not_blamed_for_a_pass_that_an_earlier_filter_repeats() {
    let friends = rule("Pass", "destinationPorts: [443], sources: {sets: [friends]}");
    assert_warning(&machine(&filters(&[GEO, ALLOW, &friends]), IPV4), "");
}

#[test]
fn a_country_block_does_not_hide_a_port_that_is_open_in_one_family() {
    let all = filters(&[GEO, &rule("Drop", "sources: {cidrs: [0.0.0.0/0]}, destinationPorts: [5432]")]);
    let set = SetDefinition { countries: vec!["NL".into()], ..SetDefinition::default() };
    for (ipv6, expected) in [("2001:db8::/32", 1), ("::/0", 0)] {
        let contents = AddressSet::collect(country().iter().chain(ipv6.parse()));
        let regions = Regions::of(&[("geo".to_owned(), set.clone())].into(), |_| Some(&contents));
        assert_eq!(machine(&all, DUAL_STACK).warnings(&regions).len(), expected, "{ipv6}");
    }
}

#[test]
fn a_rule_that_its_own_filter_defeats_is_reported() {
    let limit = |fields| {
        rule("RateLimit, rateLimit: {packetsPerSecond: 5, burst: 5}", fields) + ", allowEstablished: true"
    };
    let ban = "{name: ban, action: Drop, match: {sources: {cidrs: [192.0.2.7]}}}";
    for (spec, expected) in [
        (
            limit("protocols: [UDP]"),
            "because allowEstablished of f0 passes packets first: move the rule to a filter",
        ),
        (limit("tcpFlags: {set: [SYN]}"), ""),
        (
            ALLOW.replace("}]", &format!("}}, {ban}]")),
            "because rule web of f0 passes packets first: move it before web",
        ),
        (ALLOW.replace("[{", &format!("[{ban}, {{")), ""),
        (WEB.replace("}]", &format!("}}, {ban}]")), ""),
        (
            WEB.replace("[{", "[{name: tcp, action: Drop, match: {destinationPorts: ['1-1023']}}, {"),
            "every new connection",
        ),
    ] {
        let warnings = sluice_lint::lint_all(&[&filters(&[&spec])[0]], &Default::default(), &[]).concat();
        let partly_shadowed = warnings.iter().find(|warning| warning.reason == Reason::PartlyShadowed);
        assert_eq!(
            partly_shadowed.map(|warning| warning.message.contains(expected)),
            (!expected.is_empty()).then_some(true),
            "{spec}: {partly_shadowed:?}"
        );
    }
}

const EGRESS: &str = "attach: {hook: TcEgress}";

#[test]
fn a_port_is_open_only_if_its_answers_pass() {
    let mut fleet = Fleet::default();
    fleet.failsafe.ports.truncate(1);
    let context = PortContext { fleet: &fleet, sets: [].into(), source: None };
    let answers = format!(
        "allowEstablished: false, defaultAction: Drop, {}",
        rule("Pass", "sourcePorts: [443], destinations: {cidrs: [10.0.0.0/8]}")
    );
    for (incoming, outgoing, open, reachable) in [
        (STATELESS, STATELESS, "22 anywhere", ""),
        (ALLOW, STATELESS, "22 anywhere", "443 anywhere"),
        (STATELESS, ALLOW, "22,443 anywhere", ""),
        (ALLOW, ALLOW, "22,443 anywhere", "443 anywhere"),
        (STATELESS, &answers, "22 anywhere; 443 10.0.0.0/8", ""),
    ] {
        let filters = filters(&[incoming, &format!("{EGRESS}, {outgoing}")]);
        let machine = machine(&filters, IPV4);
        let words = |direction| {
            let openings =
                machine.open_ports(&machine.interfaces[0], direction, &context).expect("few rules");
            let certain = openings
                .iter()
                .filter(|opening| opening.protocols.contains(&"TCP") && !opening.is_conditional);
            let row = |opening: &Opening| {
                let ports = Vec::from_iter(opening.ports.iter().map(|(first, _)| first.to_string()));
                format!("{} {}", ports.join(","), opening.from)
            };
            Vec::from_iter(certain.map(row)).join("; ")
        };
        assert_eq!(
            [Direction::Incoming, Direction::Outgoing].map(words),
            [open, reachable],
            "{incoming} and {outgoing}"
        );
    }
}

#[test]
fn outgoing_filters_get_the_warnings_about_other_filters_and_families() {
    let outgoing = |spec: &str| format!("{EGRESS}, {spec}");
    let mail = outgoing(&rule("Pass", "destinationPorts: [25]"));
    let first = outgoing(&format!("priority: 5, {ALLOW}"));
    assert_warning(&machine(&filters(&[&first, &mail]), IPV4), "the default action of f0 drops");
    assert_warning(&machine(&filters(&[ALLOW, &mail]), IPV4), "");
    let country = outgoing(&GEO.replace("sources", "destinations"));
    assert_warning(&machine(&filters(&[&country]), DUAL_STACK), "FamilyOpen");
}

#[test]
fn without_ethernet_the_incoming_hooks_form_one_chain() {
    let mail =
        format!("priority: 5, attach: {{hook: TcIngress}}, {}", rule("Pass", "destinationPorts: [993]"));
    let filters = filters(&[ALLOW, &mail]);
    let mut machine = machine(&filters, IPV4);
    assert_warning(&machine, "r misses every new connection");
    machine.interfaces[0].lacks_ethernet = true;
    assert_warning(&machine, "");
}

#[test]
fn an_outgoing_rule_for_a_containers_address_names_the_bridge() {
    let alternative = "interfaces: {names: [docker0]} and attach: {hook: TcIngress}";
    for (hook, fields, expected) in [
        ("TcEgress", "sources: {cidrs: [172.17.0.2]}", alternative),
        (
            "TcEgress",
            "sources: {cidrs: [172.17.0.0/16]}, destinations: {cidrs: [198.51.100.0/24]}",
            alternative,
        ),
        ("TcEgress", "sources: {cidrs: [172.17.0.2]}, destinations: {cidrs: [172.17.1.0/24]}", ""),
        ("TcEgress", "sources: {cidrs: [172.16.0.0/12]}", ""),
        ("TcEgress", "sources: {cidrs: [192.0.2.2]}", ""),
        ("TcIngress", "sources: {cidrs: [172.17.0.2]}", ""),
    ] {
        let filters = filters(&[&format!("attach: {{hook: {hook}}}, {}", rule("Drop", fields))]);
        let network = ContainerNetwork {
            prefix: "172.17.0.0/16".parse().expect("a prefix"),
            bridge: Some("docker0".into()),
        };
        assert_warning(&Machine { container_networks: vec![network], ..machine(&filters, IPV4) }, expected);
        let assumed = Machine::assumed(&filters[0].nodes, filters.iter());
        assert_warning(&Machine { addresses: machine(&filters, IPV4).addresses, ..assumed }, expected);
    }
}

#[test]
fn an_outgoing_allow_list_must_pass_answers_and_cover_dns_and_ntp() {
    let queries = "{name: queries, action: Pass, match: {destinationPorts: [53, 123]}}";
    let kill_switch = queries.replace("Pass", "Drop");
    let private = "{name: private, action: Pass, match: {destinations: {cidrs: [10.0.0.0/8]}}}";
    let segments = "{name: ack, action: Pass, match: {tcpFlags: {set: [ACK]}}}";
    let answers = "{name: answers, action: Pass, match: {sourcePorts: [443]}}";
    let of_web = "no rule passes the answers to rule web of f0: set allowEstablished: true";
    for (incoming, state, rules, expected) in [
        (ALLOW, false, queries, of_web),
        ("priority: 0", false, queries, "the answers of the node's own servers"),
        (ALLOW, false, private, of_web),
        // The rule `web` also opens UDP.
        (ALLOW, false, &format!("{queries}, {segments}"), of_web),
        (ALLOW, false, &format!("{queries}, {answers}"), ""),
        (ALLOW, true, queries, ""),
        (ALLOW, true, &kill_switch, ""),
        (ALLOW, true, "", "no rule covers DNS queries (UDP to port 53) or NTP queries"),
    ] {
        let all = filters(&[
            incoming,
            &format!("{EGRESS}, defaultAction: Drop, allowEstablished: {state}, rules: [{rules}]"),
        ]);
        let warnings = sluice_lint::lint_all(&[&all[0], &all[1]], &Default::default(), &[]).remove(1);
        let text = Vec::from_iter(warnings.iter().map(ToString::to_string)).concat();
        assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{rules}: {text}");
    }
}

#[test]
fn an_outgoing_range_cannot_drop_the_answers_of_a_failsafe_port() {
    for (ports, is_warned) in [
        ("sourcePorts: ['20-25']", true),
        ("sourcePorts: [22]", false),
        ("destinationPorts: ['20-25']", false),
    ] {
        let all = filters(&[&format!("{EGRESS}, {}", rule("Drop", &format!("protocols: [TCP], {ports}")))]);
        let warnings = sluice_lint::lint_all(&[&all[0]], &Default::default(), &[]).concat();
        let is_named =
            warnings.iter().any(|warning| warning.message.contains("the nodes' answers from TCP port 22"));
        assert_eq!(is_named, is_warned, "{ports}: {warnings:?}");
    }
}
