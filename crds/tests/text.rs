//! The small languages inside strings.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::time;

use sluice_crds::{Duration, Kind, definition, nearest, protocol_name, protocol_names, protocol_number};

#[test]
fn protocols_have_names_and_numbers() {
    for (text, number) in [
        ("TCP", 6),
        ("tCp", 6),
        ("ICMP", 1),
        ("IPv6-ICMP", 58),
        ("UDPLite", 136),
        ("IPv4", 4),
        ("0", 0),
        ("255", 255),
    ] {
        assert_eq!(protocol_number(text), Some(number), "{text}");
    }
    for text in ["tpc", "256", "006", "-1", "", " 6", "6 ", "+6", "ICMPv6"] {
        assert_eq!(protocol_number(text), None, "{text:?}");
    }
    assert_eq!(protocol_name(47), Some("GRE"));
    assert_eq!(protocol_name(254), None);
}

#[test]
fn protocol_names_are_unique_and_fit_the_schema() {
    let names: Vec<&str> = protocol_names().collect();
    assert!(names.len() > 130);
    for name in &names {
        let number = protocol_number(name).unwrap();
        assert_eq!(protocol_name(number), Some(*name));
        assert!(name.len() <= 24);
    }
    let rule = definition(Kind::XdpFilter).to_string();
    assert!(names.iter().all(|name| rule.contains(&format!("'{name}': 0"))));
}

#[test]
fn lengths_of_time_are_read_as_go_writes_them() {
    let read = |text: &str| Duration::from(text).to_std();
    assert_eq!(read("500ms"), Some(time::Duration::from_millis(500)));
    assert_eq!(read("1m30s"), Some(time::Duration::from_secs(90)));
    assert_eq!(read("1.5h"), Some(time::Duration::from_secs(5400)));
    assert_eq!(read("0"), Some(time::Duration::ZERO));
    for text in ["-1s", "soon", "", "60", "s", "1d", "1..5s", "1s ", "1e3s", "1m0", "+", "1m-1s"] {
        assert_eq!(read(text), None, "{text}");
    }
    for text in ["9999999999999999h".to_owned(), "9".repeat(400) + "s", "999999999999999h".repeat(9)] {
        assert_eq!(read(&text), Some(time::Duration::from_nanos(i64::MAX.unsigned_abs())), "{text}");
    }
}

/// `status.hash` covers durations, so a rounding error would change it.
#[test]
fn every_number_that_the_schema_allows_is_exact() {
    for (unit, milliseconds) in [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)] {
        for number in 0..=99_999 {
            let text = format!("{number}{unit}");
            let expected = time::Duration::from_millis(number * milliseconds);
            assert_eq!(Duration::from(text.as_str()).to_std(), Some(expected), "{text}");
        }
    }
}

#[test]
fn nearest_finds_slips_and_no_strangers() {
    let kinds = || Kind::ALL.iter().map(|kind| kind.name());
    assert_eq!(nearest("XdpFiler", kinds()), Some("XdpFilter"));
    assert_eq!(nearest("xdpfilter", kinds()), Some("XdpFilter"));
    assert_eq!(nearest("Deployment", kinds()), None);
}

#[test]
fn a_guessed_field_gets_the_valid_ones_and_no_misleading_advice() {
    let advice = |spec: serde_json::Value| {
        sluice_crds::unknown_fields(&serde_json::json!({"spec": spec}), sluice_crds::Kind::XdpFilter)[0]
            .advice()
    };
    let in_match = |fields: serde_json::Value| advice(serde_json::json!({"rules": [{"match": fields}]}));
    for guess in ["port", "ports", "from"] {
        let advice = in_match(serde_json::json!({guess: 80}));
        assert!(
            advice.starts_with("write one of ") && advice.contains("destinationPorts"),
            "{guess}: {advice}"
        );
    }
    assert_eq!(in_match(serde_json::json!({"sources": {"nets": []}})), "write one of cidrs, except, sets");
    assert!(advice(serde_json::json!({"direction": "out"})).starts_with("write one of "));
    assert!(
        in_match(serde_json::json!({"destination_port": 80})).starts_with("did you mean destinationPorts? ")
    );
}
