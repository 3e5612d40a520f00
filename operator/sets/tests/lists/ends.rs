//! Ranges and networks whose parts are in separate columns or JSON keys. None shrinks to its ends without a warning.

use sluice_sets::read_columns;

use super::shown;

const RANGE: &str = "198.18.0.0/23 198.18.2.0/24";

/// Returns the prefixes and the warnings.
fn read(text: &str, columns: &[&str]) -> (String, String) {
    let columns: Vec<String> = columns.iter().map(ToString::to_string).collect();
    let list = read_columns(text.as_bytes(), &columns).expect(text);
    (shown(&list), list.warnings.join("\n"))
}

#[test]
fn a_clear_range_or_network_is_read_whole() {
    for (text, columns, expected) in [
        ("198.18.0.0,198.18.2.255,NL\n", &["1", "2"][..], RANGE),
        ("198.18.0.0,198.18.2.255,NL\n", &["2", "1"], RANGE),
        ("von;bis\n198.18.0.0;198.18.2.255\n", &["von", "bis"], RANGE),
        ("start,end\n198.18.0.0,198.18.2.255\n", &["start", "end"], RANGE),
        (r#"{"start_ip": "198.18.0.0", "end_ip": "198.18.2.255"}"#, &["start_ip", "end_ip"], RANGE),
        (
            r#"{"r": {"last": "192.0.2.3", "first": "192.0.2.1"}}"#,
            &["first", "last"],
            "192.0.2.1/32 192.0.2.2/31",
        ),
        (r#"[["198.18.0.0", "198.18.2.255"]]"#, &[], RANGE),
        (r#"[{"network": "198.18.0.0", "length": 22}]"#, &[], "198.18.0.0/22"),
        (r#"[{"bits": "29", "network": "198.18.0.8"}]"#, &[], "198.18.0.8/29"),
        (r#"{"ip": "198.18.0.0", "prefix": "22"}"#, &[], "198.18.0.0/22"),
        (r#"{"ip": "2001:db8::", "len": 32}"#, &[], "2001:db8::/32"),
        (r#"{"base": "198.18.0.0", "netmask": "255.255.252.0"}"#, &["base"], "198.18.0.0/22"),
    ] {
        assert_eq!(read(text, columns), (expected.to_owned(), String::new()), "{text:?}");
    }
}

#[test]
fn a_possible_range_or_network_causes_a_warning() {
    for (text, columns, warning) in [
        ("192.0.2.1,192.0.2.9\n", &["1", "2"][..], "line 1: 192.0.2.1 and 192.0.2.9 may be the ends"),
        (r#"{"start": "192.0.2.9", "end": "192.0.2.1"}"#, &["start", "end"], "may be the ends"),
        (r#"[["192.0.2.1", "192.0.2.9"]]"#, &[], "may be the ends"),
        ("198.18.0.0,198.18.2.255\n", &["1"], "line 1: 198.18.0.0 is read as one address"),
        ("198.18.0.0,198.18.2.255\n", &["2"], "198.18.2.255 is read as one address"),
        ("198.18.0.0,22\n", &["1"], "is read as one address"),
        ("network,addresses in block\n198.18.0.0,1024\n", &[], "is read as one address"),
        (r#"{"start": "192.0.2.1", "end": "192.0.2.9"}"#, &["start"], "is read as one address"),
        (r#"{"network": "198.18.0.1", "length": 22}"#, &[], "is read as one address"),
        (r#"{"network": "198.18.0.0", "size": 1024}"#, &[], "is read as one address"),
        (r#"{"range": ["198.18.0.0", "198.18.2.255"]}"#, &[], "is read as one address"),
    ] {
        let (_, warnings) = read(text, columns);
        assert!(warnings.contains(warning), "{text:?}: {warnings}");
    }
}

#[test]
fn unrelated_addresses_and_numbers_stay_apart_without_a_warning() {
    for (text, columns, expected) in [
        ("src,dst\n192.0.2.0,192.0.2.255\n", &["src", "dst"][..], "192.0.2.0/32 192.0.2.255/32"),
        ("192.0.2.1,192.0.2.9\n192.0.2.9,192.0.2.1\n", &["1", "2"], "192.0.2.1/32 192.0.2.9/32"),
        ("192.0.2.7,2001:db8::1\n", &["1", "2"], "192.0.2.7/32 2001:db8::1/128"),
        (r#"["192.0.2.1", "192.0.2.9"]"#, &[], "192.0.2.1/32 192.0.2.9/32"),
        (r#"{"ip": "192.0.2.8", "length": 30}"#, &[], "192.0.2.8/32"),
        (r#"{"ip": "192.0.2.0", "length": 1500}"#, &[], "192.0.2.0/32"),
        ("ip,hits\n192.0.2.0,24\n192.0.2.7,3\n192.0.2.9,30\n", &[], "192.0.2.0/32 192.0.2.7/32 192.0.2.9/32"),
    ] {
        assert_eq!(read(text, columns), (expected.to_owned(), String::new()), "{text:?}");
    }
}
