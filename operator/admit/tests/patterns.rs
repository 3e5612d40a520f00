//! Bad patterns are rejected with their field, their position and the fix.
#![allow(clippy::unwrap_used, reason = "a test says what failed by failing")]

use std::assert_matches;

use serde_json::{Value, json};
use sluice_admit::admit_filter;
use sluice_crds::XdpFilter;

fn errors(matches: &Value) -> String {
    let spec = json!({"interfaces": {"names": ["eth0"]}, "rules": [{"name": "a", "action": "Drop", "match": matches}]});
    let errors = admit_filter(&XdpFilter::new("edge", serde_json::from_value(spec).unwrap())).unwrap_err();
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn errors_name_the_field_and_the_position() {
    let long = format!("{}bogus{}", "port 1 or ".repeat(20), " or port 2".repeat(20));
    for (matches, expected) in [
        (
            json!({"dns": {"names": ["ok", "www*.uk"]}}),
            r#"match.dns.names[1]: "www*.uk", column 4: * must be a whole label"#,
        ),
        (json!({"dns": {"types": ["A", "AAA"]}}), r#"match.dns.types[1]: "AAA" is not a DNS type"#),
        (
            json!({"dns": {"names": vec!["a"; 1_025]}}),
            "match.dns.names: has 1025 entries: write at most 1024",
        ),
        (
            json!({"p0f": ["*:64:0:*:mss*20,10:mss,sock:df:0"]}),
            r#"match.p0f[0]: "*:64:0:*:mss*20,10:mss,sock:df:0", column 24"#,
        ),
        (json!({"pcap": "host example.invalid"}), r#"match.pcap: "host example.invalid", column 6"#),
        (json!({"pcap": long}), "…\", column 201"),
        (json!({"pcap": "x".repeat(3_000)}), "has 3000 characters: write at most 2048"),
        (json!({"dns": {}, "protocols": ["TCP"]}), "dns matches only UDP"),
        (json!({"dns": {}, "p0f": ["*:64:0:*:*,*:::0"]}), "dns matches only UDP"),
        (json!({"p0f": ["*:64:0:*:*,*:::0"], "tcpFlags": {"set": ["ACK"]}}), "p0f matches only TCP SYN"),
    ] {
        let errors = errors(&matches);
        assert!(errors.contains(expected), "{errors}");
    }
}

#[test]
fn too_many_expressions_are_rejected_before_any_is_compiled() {
    let rule = |number| json!({"name": format!("r{number}"), "action": "Drop", "match": {"pcap": "bogus"}});
    let spec = json!({"interfaces": {"names": ["eth0"]}, "rules": Vec::from_iter((0..129).map(rule))});
    let errors = admit_filter(&XdpFilter::new("edge", serde_json::from_value(spec).unwrap())).unwrap_err();
    assert_matches!(&errors[..], [only] if only.message.starts_with("has 129 rules"));
}
