//! What is warned of, and what is not, on policies as users write them.
#![expect(clippy::unwrap_used, reason = "the policies of a test are valid")]

use sluice_lint::{LintContext, lint};
use sluice_policy::Filter;
use sluice_problem::Reason;

/// Rules in YAML, and what stands beside them in the spec.
fn filter(name: &str, beside: &str, rules: &str) -> Filter {
    let rules = rules.trim_end().replace('\n', "\n  ");
    let text = format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec:\n  interfaces: {{names: \
         [eth0]}}\n  {beside}\n  rules:{rules}\n"
    );
    sluice_admit::filter_from_yaml(&text)
}

fn warnings_of(filter: &Filter, before: &[&Filter], addresses: &[&str]) -> Vec<(String, Reason, String)> {
    let addresses: Vec<_> = addresses.iter().map(|address| address.parse().unwrap()).collect();
    let failsafe = sluice_plan::Failsafe::default();
    let around = LintContext { failsafe: &failsafe, node_addresses: &addresses, before };
    let warnings = lint(filter, &around).into_iter();
    warnings.map(|warning| (warning.rule.unwrap_or_default(), warning.reason, warning.message)).collect()
}

/// (rule, words of the message) of one reason.
fn messages_of(rules: &str, reason: Reason) -> Vec<(String, String)> {
    let warnings = warnings_of(&filter("f", "priority: 0", rules), &[], &[]);
    warnings
        .into_iter()
        .filter(|warning| warning.1 == reason)
        .map(|(rule, _, message)| (rule, message))
        .collect()
}

fn shadowed(rules: &str) -> Vec<String> {
    messages_of(rules, Reason::Shadowed)
        .into_iter()
        .map(|(rule, message)| {
            let by = message.split("shadowed by ").nth(1).unwrap().split(':').next().unwrap();
            format!("{rule} by {by}")
        })
        .collect()
}

#[test]
fn a_last_drop_rule_makes_an_allow_list() {
    let rules =
        "\n- {name: web, action: Pass, match: {destinationPorts: ['80']}}\n- {name: rest, action: Drop}";
    assert!(
        messages_of(rules, Reason::AllowListIncomplete)[0].1.starts_with("rule rest drops all other packets")
    );
    assert!(messages_of(rules, Reason::ShadowedByFailsafe)[0].1.ends_with("with defaultAction: Drop"));
}

#[test]
fn a_rule_is_shadowed_by_one_earlier_rule() {
    for (rules, expected) in [
        (
            "
- {name: net, action: Drop, match: {sources: {cidrs: [192.0.2.0/24]}}}
- {name: host, action: Pass, match: {sources: {cidrs: [192.0.2.7/32]}}}",
            "host by net",
        ),
        (
            "
- {name: ports, action: Drop, match: {destinationPorts: [\"1-100\"]}}
- {name: port, action: Drop, match: {protocols: [UDP], destinationPorts: [\"53\", \"80-90\"]}}",
            "port by ports",
        ),
        (
            "
- {name: short, action: Drop, match: {length: [\"0-100\"], dscp: [\"0-46\"], ttl: [\"0-9\"]}}
- {name: shorter, action: Drop, match: {length: [\"64\"], dscp: [EF], ecn: [CE], ttl: [\"1\"]}}",
            "shorter by short",
        ),
        (
            "
- {name: tagged, action: Drop, match: {vlans: {outer: [\"1-99\"]}, sourceMacs: [\"02:00:5e:00:00:00/ff:ff:ff:00:00:00\"]}}
- {name: one, action: Drop, match: {vlans: {outer: [\"10\"], inner: [none]}, sourceMacs: [\"02:00:5e:00:00:09\"], etherTypes: [ARP]}}",
            "one by tagged",
        ),
        (
            "
- {name: any, action: Drop, match: {ipOptions: [Any]}}
- {name: routes, action: Drop, match: {ipOptions: [LSRR, SSRR], fragments: [Any]}}",
            "routes by any",
        ),
        (
            "
- {name: with-ports, action: Pass, match: {protocols: [TCP, UDP, UDPLite, SCTP, DCCP]}}
- {name: port, action: Drop, match: {destinationPorts: [\"53\"]}}",
            "port by with-ports",
        ),
        (
            "
- {name: syn, action: Pass, match: {tcpFlags: {set: [SYN]}}}
- {name: syn-only, action: Drop, match: {tcpFlags: {set: [SYN], unset: [ACK]}, sourcePorts: [\"1\"]}}",
            "syn-only by syn",
        ),
        (
            "
- {name: icmp, action: Next, match: {protocols: [ICMP]}}
- {name: echo, action: Drop, match: {icmp: [{type: 8}]}}",
            "echo by icmp",
        ),
        (
            "
- {name: both, action: Drop, match: {sources: {cidrs: [0.0.0.0/0, \"::/0\"]}}}
- {name: but-one, action: Drop, match: {sources: {except: [192.0.2.7/32]}}}",
            "but-one by both",
        ),
    ] {
        assert_eq!(shadowed(rules), [expected], "{rules}");
    }
}

#[test]
fn rules_together_shadow_along_one_field() {
    for (rules, expected) in [
        (
            "
- {name: low, action: Drop, match: {sources: {cidrs: [192.0.2.0/25]}}}
- {name: other, action: Drop, match: {sources: {cidrs: [10.0.0.0/8]}}}
- {name: high, action: Pass, match: {sources: {cidrs: [192.0.2.128/25]}}}
- {name: net, action: Drop, match: {sources: {cidrs: [192.0.2.0/24]}, protocols: [TCP]}}",
            "net by low, high",
        ),
        (
            "
- {name: tcp, action: Drop, match: {protocols: [TCP], destinationPorts: [\"53\"]}}
- {name: udp, action: Drop, match: {protocols: [UDP], destinationPorts: [\"53\"]}}
- {name: dns, action: Drop, match: {protocols: [TCP, UDP], destinationPorts: [\"53\"]}}",
            "dns by tcp, udp",
        ),
        (
            "
- {name: v4, action: Drop, match: {sources: {cidrs: [0.0.0.0/0]}}}
- {name: v6, action: Drop, match: {destinations: {cidrs: [\"::/0\"]}}}
- {name: ssh, action: Pass, match: {destinationPorts: [\"22\"]}}",
            "ssh by v4, v6",
        ),
    ] {
        assert_eq!(shadowed(rules), [expected], "{rules}");
    }
}

#[test]
fn a_rule_that_can_match_is_not_shadowed() {
    for rules in [
        // Audit decides nothing.
        "
- {name: all, action: Drop, mode: Audit}
- {name: host, action: Drop, match: {sources: {cidrs: [192.0.2.7/32]}}}",
        // Packets without an IP header.
        "
- {name: both, action: Drop, match: {sources: {cidrs: [0.0.0.0/0, \"::/0\"]}}}
- {name: rest, action: Drop, match: {}}",
        // Later fragments go on.
        "
- {name: web, action: Drop, match: {destinationPorts: [\"80\"]}}
- {name: web-again, action: Pass, match: {destinationPorts: [\"80\"]}}",
        // One address in a hundred is not covered.
        "
- {name: net, action: Drop, match: {sources: {cidrs: [192.0.2.0/24], except: [192.0.2.9/32]}}}
- {name: part, action: Drop, match: {sources: {cidrs: [192.0.2.8/30]}}}",
        // Two fields are open in each.
        "
- {name: a, action: Drop, match: {sources: {cidrs: [192.0.2.0/25]}, protocols: [TCP]}}
- {name: b, action: Drop, match: {sources: {cidrs: [192.0.2.128/25]}, protocols: [UDP]}}
- {name: c, action: Drop, match: {sources: {cidrs: [192.0.2.0/24]}, protocols: [TCP, UDP]}}",
    ] {
        assert_eq!(shadowed(rules), [""; 0], "{rules}");
    }
}

#[test]
fn a_rule_that_matches_everything_gets_one_warning_for_all_later_rules() {
    let rules = "
- {name: net, action: Drop, match: {sources: {cidrs: [192.0.2.0/24]}}}
- {name: rest, action: Next}
- {name: a, action: Drop, match: {protocols: [TCP]}}
- {name: b, action: Drop, match: {protocols: [UDP]}}";
    let warnings = messages_of(rules, Reason::MatchesEverything);
    assert_eq!(warnings.len(), 1);
    assert_eq!(warnings[0].0, "rest");
    assert!(warnings[0].1.contains("(a, b)"), "{}", warnings[0].1);
    assert_eq!(shadowed(rules), [""; 0]);
    let last = "\n- {name: rest, action: Drop}";
    assert!(messages_of(last, Reason::MatchesEverything).is_empty(), "nothing is behind it");
}

#[test]
fn a_rule_that_excepts_all_its_addresses_never_matches() {
    let rules = "
- name: excepted
  action: Drop
  match: {sources: {cidrs: [192.0.2.0/24], except: [192.0.0.0/16]}}
- name: icmp-of-the-other
  action: Drop
  match: {protocols: [IPv6-ICMP], icmp: [{type: 8}]}
- name: cut-off-behind-the-ports
  action: Drop
  match: {fragments: [Tiny], destinationPorts: [\"23\"]}";
    let warnings = messages_of(rules, Reason::NeverMatches);
    assert_eq!(
        warnings.iter().map(|warning| &warning.0).collect::<Vec<_>>(),
        ["excepted", "icmp-of-the-other"]
    );
}

#[test]
fn an_allow_list_without_the_nodes_own_traffic_says_what_is_missing() {
    let missing = |beside: &str, rules: &str, before: &[&Filter]| -> Option<String> {
        let warnings = warnings_of(&filter("f", beside, rules), before, &[]);
        warnings.into_iter().find(|warning| warning.1 == Reason::AllowListIncomplete).map(|warning| warning.2)
    };
    let drop = "defaultAction: Drop\n  allowEstablished: false";
    let web = "\n- {name: web, action: Pass, match: {protocols: [TCP], destinationPorts: [\"443\"]}}";
    let message = missing(drop, web, &[]).unwrap();
    for word in ["TCP connections", "DNS", "NTP", "fragmentation needed", "packet too big"] {
        assert!(message.contains(word), "{word} is not in {message}");
    }
    let own = format!(
        "{web}
- {{name: replies, action: Pass, match: {{protocols: [TCP], tcpFlags: {{set: [ACK]}}}}}}
- {{name: dns-ntp, action: Pass, match: {{protocols: [UDP], sourcePorts: [\"53\", \"123\"]}}}}
- {{name: pmtu, action: Pass, match: {{icmp: [{{type: 3}}, {{family: IPv6, type: 2}}]}}}}"
    );
    assert_eq!(missing(drop, &own, &[]), None);
    let only_the_nodes_ports = own.replace("tcpFlags:", "destinationPorts: [\"32768-60999\"], tcpFlags:");
    let message = missing(drop, &only_the_nodes_ports, &[]).unwrap();
    assert!(message.contains("masqueraded pods") && !message.contains("TCP connections"), "{message}");
    assert_eq!(missing("defaultAction: Next", web, &[]), None);
    assert_eq!(missing(&format!("{drop}\n  mode: Audit"), web, &[]), None, "drops nothing");
    let v4 = "\n- {name: v4, action: Pass, match: {sources: {cidrs: [10.0.0.0/8]}, protocols: [TCP]}}";
    assert!(!missing(drop, v4, &[]).unwrap().contains("too big"), "nothing of IPv6 is wanted");
    assert_eq!(missing("defaultAction: Drop", web, &[]), None);
    let earlier = filter("e", "priority: 7", &own);
    assert_eq!(missing(drop, web, &[&earlier]), None, "an earlier filter passes it");
}

#[test]
fn an_allow_list_that_opens_ssh_to_an_office_needs_a_rule_for_the_others() {
    let office = "\n- {name: office, action: Pass, match: {destinationPorts: [22], sources: {cidrs: [203.0.113.0/24]}}}";
    let others = "\n- {name: others, action: Drop, match: {destinationPorts: [22]}}";
    let is_warned = |beside: &str, rules: &str| {
        let warnings = warnings_of(&filter("f", beside, rules), &[], &[]);
        warnings.iter().any(|warning| warning.2.contains("the failsafe opens it to all"))
    };
    assert!(is_warned("defaultAction: Drop", office));
    assert!(!is_warned("defaultAction: Drop", &format!("{office}{others}")));
    assert!(!is_warned("defaultAction: Drop", &office.replace("[22]", "[5432]")));
    assert!(!is_warned("defaultAction: Next", office));
}

#[test]
fn drops_of_failsafe_traffic_are_named() {
    let failsafe_warnings = |beside: &str, rules: &str, addresses: &[&str]| -> Vec<(String, String)> {
        let warnings = warnings_of(&filter("f", beside, rules), &[], addresses).into_iter();
        warnings
            .filter(|warning| warning.1 == Reason::ShadowedByFailsafe)
            .map(|warning| (warning.0, warning.2))
            .collect()
    };
    for (rules, says) in [
        ("{name: r, action: Drop, match: {protocols: [TCP], destinationPorts: [\"1-1024\"]}}", "TCP port 22"),
        ("{name: r, action: Drop, match: {protocols: [VRRP]}}", "VRRP"),
        ("{name: r, action: Drop, match: {protocols: [VRRP], sources: {cidrs: [10.0.0.0/8]}}}", "VRRP"),
        ("{name: r, action: Drop, match: {protocols: [OSPFIGP]}}", "OSPF with TTL 1 to nodes"),
        ("{name: r, action: Drop, match: {protocols: [UDP]}}", "DHCP"),
        ("{name: r, action: Drop, match: {icmp: [{family: IPv6}]}}", "neighbour discovery"),
        ("{name: r, action: Drop}", "ARP"),
    ] {
        let warnings = failsafe_warnings("priority: 0", &format!("\n- {rules}"), &[]);
        assert_eq!(warnings.len(), 1, "{rules}: {warnings:?}");
        assert_eq!(warnings[0].0, "r");
        assert!(warnings[0].1.contains(says), "{says} is not in {warnings:?}");
    }
    for rules in [
        "{name: r, action: Drop, match: {sources: {cidrs: [192.0.2.0/24]}}}",
        "{name: r, action: Drop, match: {protocols: [TCP], destinationPorts: [\"80\"]}}",
        "{name: r, action: Pass, match: {protocols: [TCP], destinationPorts: [\"22\"]}}",
        "{name: r, action: Drop, mode: Audit, match: {protocols: [TCP], destinationPorts: [\"22\"]}}",
        "{name: r, action: Drop, match: {fragments: [Later]}}",
        "{name: r, action: Drop, match: {destinations: {cidrs: [203.0.113.0/24]}}}",
    ] {
        assert_eq!(
            failsafe_warnings("priority: 0", &format!("\n- {rules}"), &["198.51.100.1"]),
            [],
            "{rules}"
        );
    }
    let victim = "\n- {name: r, action: Drop, match: {destinations: {cidrs: [203.0.113.0/24]}}}";
    assert!(
        failsafe_warnings("priority: 0", victim, &["203.0.113.9"])[0].1.contains("TCP port 22"),
        "a node is in it"
    );
    let behind = "
- {name: a, action: Pass, match: {protocols: [TCP]}}
- {name: r, action: Drop}";
    let warnings = failsafe_warnings("defaultAction: Drop", behind, &[]);
    assert_eq!(warnings.len(), 1, "a default action is meant to leave it be: {warnings:?}");
    assert!(!warnings[0].1.contains("port 22"), "TCP is passed by a rule: {warnings:?}");
}

#[test]
fn a_rule_that_names_a_source_or_a_failsafe_port_gets_no_warning() {
    let limit = "RateLimit, rateLimit: {packetsPerSecond: 1, burst: 6, per: Source}";
    let failsafe_warnings = |action: &str, matches: &str| {
        messages_of(
            &format!("\n- {{name: r, action: {action}, match: {{{matches}}}}}"),
            Reason::ShadowedByFailsafe,
        )
    };
    for action in ["Drop", "Count", limit, "Mark, mark: {value: 1}"] {
        for matches in [
            "protocols: [TCP], destinationPorts: ['22'], tcpFlags: {set: [SYN], unset: [ACK]}",
            "destinationPorts: ['22', '2222'], tcpFlags: {set: [SYN]}",
            "sources: {sets: [banned]}, destinationPorts: ['22']",
        ] {
            assert_eq!(failsafe_warnings(action, matches), [], "{action}: {matches}");
        }
        assert_eq!(failsafe_warnings(action, "protocols: [UDP], destinationPorts: ['22']"), []);
    }
    assert_eq!(failsafe_warnings(limit, "protocols: [UDP]"), []);
}

#[test]
fn packets_that_are_limited_twice_are_reported() {
    let limit = |name: &str, matches: &str, rate: &str| {
        format!("\n- {{name: {name}, action: RateLimit, match: {{{matches}}}, rateLimit: {{{rate}}}}}")
    };
    let (udp, dns) = ("protocols: [UDP]", "destinationPorts: [\"53\"], protocols: [UDP]");
    let slow = "packetsPerSecond: 100, burst: 100, per: Source";
    let fast = "packetsPerSecond: 200, burst: 100, per: Source";
    let bytes = "bytesPerSecond: 200000, burst: 2000, per: Source";
    let of_all = "packetsPerSecond: 1000, burst: 100, per: Rule";
    let drop = "\n- {name: no-dns, action: Drop, match: {destinationPorts: [\"50-60\"], protocols: [UDP]}}";
    // Who is in a set is not known.
    let some = "sources: {sets: [some]}";
    let drop_some = format!("\n- {{name: no-some, action: Drop, match: {{{some}}}}}");
    for (rules, expected) in [
        (limit("a", udp, slow) + &limit("b", dns, fast), Some("never drops: the earlier a ")),
        (
            limit("a", udp, fast) + &limit("b", dns, slow),
            Some("limits packets that a also limits, both per source"),
        ),
        (limit("a", dns, slow) + &limit("b", udp, fast), Some("limits packets that a also limits")),
        (limit("a", udp, slow) + &limit("b", dns, bytes), Some("limits packets that a also limits")),
        (limit("a", some, slow) + &limit("b", udp, fast), Some("limits packets that a also limits")),
        (limit("a", udp, slow) + &drop_some + &limit("b", dns, fast), Some("never drops: the earlier a ")),
        // Each source and all of them, other packets, and packets that are decided in between.
        (limit("a", udp, slow) + &limit("b", dns, of_all), None),
        (limit("a", udp, slow) + &limit("b", "protocols: [TCP]", slow), None),
        (limit("a", udp, slow) + drop + &limit("b", dns, slow), None),
    ] {
        let warnings = messages_of(&rules, Reason::OverlappingRateLimits);
        match (expected, warnings.as_slice()) {
            (None, []) => {}
            (Some(words), [(rule, message)]) if rule == "b" && message.contains(words) => {}
            _ => panic!("{rules}\n{warnings:?}"),
        }
    }
}

mod cluster_traffic {
    use sluice_lint::{Cluster, cluster_warning};
    use sluice_policy::Filter;

    fn filter(spec: &str) -> Filter {
        let yaml = format!(
            "{{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {{name: edge}}, spec: {{interfaces: {{names: [eth0]}}, {spec}}}}}"
        );
        sluice_admit::filter_from_yaml(&yaml)
    }

    fn pods() -> Cluster {
        let prefixes = |text: &str| vec![text.parse().expect("a prefix")];
        Cluster { nodes: prefixes("10.0.0.1/32"), pods: prefixes("10.244.0.0/16"), ..Cluster::default() }
    }

    /// Returns the kinds of traffic that the warning names.
    fn dropped(spec: &str, before: &[&Filter], cluster: &Cluster) -> Option<String> {
        let message = cluster_warning(&filter(spec), before, cluster)?.message;
        Some(message.split(['(', ')']).nth(1).expect("a list").to_owned())
    }

    const ALL: &str =
        "pod DNS; pods and Services; Sluice's metrics; VXLAN; Geneve; IP-in-IP; WireGuard; IPsec; BGP";
    const BOGONS: &str = "rules: [{name: private, action: Drop, match: {sources: {cidrs: [10.0.0.0/8]}}}]";

    #[test]
    fn the_warning_names_the_traffic_that_is_dropped() {
        let drop = |matches| format!("rules: [{{name: one, action: Drop, match: {matches}}}]");
        let allow =
            |matches| format!("defaultAction: Drop, rules: [{{name: one, action: Pass, match: {matches}}}]");
        for (spec, expected) in [
            ("defaultAction: Drop".to_owned(), Some(ALL)),
            ("defaultAction: Drop, attach: {hook: TcEgress}".to_owned(), Some(ALL)),
            ("defaultAction: Drop, allowCluster: true".to_owned(), None),
            ("defaultAction: Drop, mode: Audit".to_owned(), None),
            (allow("{sources: {cidrs: [10.0.0.0/8]}}"), None),
            (allow("{sources: {cidrs: [192.0.2.0/24]}}"), Some(ALL)),
            (
                allow("{sources: {cidrs: [10.0.0.0/24, 10.244.1.0/24]}}"),
                Some("pod DNS; pods and Services; Sluice's metrics"),
            ),
            (allow("{protocols: [TCP, UDP]}"), Some("IP-in-IP; IPsec")),
            (drop("{protocols: [UDP]}"), Some("pod DNS; VXLAN; Geneve; WireGuard")),
            (drop("{destinationPorts: ['81-1023'], tcpFlags: {set: [SYN], unset: [ACK]}}"), Some("BGP")),
            (drop("{protocols: [UDP], sourcePorts: ['123']}"), None),
            (drop("{protocols: [UDP], fragments: [Any]}"), None),
            (drop("{sources: {cidrs: [198.51.100.0/24]}}"), None),
            (BOGONS.to_owned(), Some(ALL)),
        ] {
            assert_eq!(dropped(&spec, &[], &pods()).as_deref(), expected, "{spec}");
        }
    }

    #[test]
    fn an_unknown_cluster_is_assumed_to_have_some_private_addresses() {
        assert_eq!(dropped(BOGONS, &[], &Cluster::default()), None);
        let allow = |prefix| {
            format!(
                "defaultAction: Drop, rules: [{{name: a, action: Pass, match: {{sources: {{cidrs: [{prefix}]}}}}}}]"
            )
        };
        assert_eq!(dropped(&allow("203.0.113.0/24"), &[], &Cluster::default()).as_deref(), Some(ALL));
        assert_eq!(dropped(&allow("10.1.0.0/16"), &[], &Cluster::default()), None);
    }

    #[test]
    fn an_earlier_filter_can_pass_the_cluster() {
        assert_eq!(dropped("defaultAction: Drop", &[&filter("allowCluster: true")], &pods()), None);
        let elsewhere = filter("allowCluster: true, nodeSelector: {matchLabels: {zone: b}}");
        assert_eq!(dropped("defaultAction: Drop", &[&elsewhere], &pods()).as_deref(), Some(ALL));
    }

    #[test]
    fn no_other_filter_can_pass_the_cluster_before_an_offloaded_one() {
        let (passing, offloaded) = (
            filter("priority: 9, allowCluster: true"),
            filter(&format!("attach: {{mode: Offload}}, {BOGONS}")),
        );
        let all = [&passing, &offloaded];
        assert!(sluice_lint::before(&offloaded, &all).is_empty());
        assert_eq!(sluice_lint::before(&passing, &all), [&offloaded]);
        let warning = cluster_warning(&offloaded, &[&passing], &pods()).expect("a warning");
        assert!(warning.message.contains("use another attach.mode"), "{warning}");
    }

    #[test]
    fn allow_cluster_warns_when_no_pod_range_is_known() {
        let cluster = Cluster { lacks_pod_ranges: true, ..pods() };
        let warning = cluster_warning(&filter("allowCluster: true"), &[], &cluster).expect("a warning");
        assert!(warning.message.contains("fleet.clusterNetworks"), "{warning}");
    }

    #[test]
    fn only_a_rule_for_the_nodes_or_the_port_lets_new_nodes_join() {
        let cluster = Cluster { join_ports: vec![9345], ..pods() };
        for (matches, is_open) in [
            ("sources: {cidrs: [203.0.113.0/24]}", false),
            ("sources: {sets: [office]}", false),
            ("sources: {cidrs: [10.0.0.0/24]}", true),
            ("sources: {cidrs: [10.0.1.0/24]}, destinationPorts: ['9345']", true),
        ] {
            let spec = format!(
                "allowCluster: true, defaultAction: Drop, rules: [{{name: r, action: Pass, match: {{{matches}}}}}]"
            );
            assert_eq!(cluster_warning(&filter(&spec), &[], &cluster).is_none(), is_open, "{matches}");
        }
    }

    #[test]
    fn a_set_that_contains_pods_is_named() {
        let message = |spec: &str, prefix: &str| {
            let (name, set) = ("listed".to_owned(), [prefix.parse().unwrap()].into_iter().collect());
            let cluster = pods().with_sets([(&name, &set)].into_iter());
            cluster_warning(&filter(spec), &[], &cluster).map(|warning| warning.message)
        };
        let drop = "{name: r, action: Drop, match: {sources: {sets: [listed]}}}";
        let plain = format!("rules: [{drop}]");
        for prefix in ["10.0.0.0/8", "10.244.3.0/24", "10.0.0.1/32"] {
            assert!(
                message(&plain, prefix)
                    .expect(prefix)
                    .contains(&format!("the set listed contains {prefix}:"))
            );
        }
        assert_eq!(message(&plain, "10.245.0.0/16"), None);
        for harmless in [
            format!("allowCluster: true, {plain}"),
            format!("mode: Audit, {plain}"),
            plain.replace("[listed]", "[listed], except: [10.0.0.0/8]"),
            format!(
                "rules: [{{name: own, action: Pass, match: {{sources: {{cidrs: [10.0.0.0/8]}}}}}}, {drop}]"
            ),
        ] {
            assert_eq!(message(&harmless, "10.0.0.0/8"), None, "{harmless}");
        }
    }
}
