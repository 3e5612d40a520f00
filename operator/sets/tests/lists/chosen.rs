//! Lists whose columns or JSON keys the user has chosen.

use sluice_policy::Feed;
use sluice_sets::{read_columns, read_download};

use super::partial::feed;
use super::shown;

fn read(text: &str, columns: &[&str]) -> String {
    let columns: Vec<String> = columns.iter().map(ToString::to_string).collect();
    read_columns(text.as_bytes(), &columns).map_or_else(|error| error.to_string(), |list| shown(&list))
}

#[test]
fn only_the_chosen_columns_are_read() {
    for (text, columns, expected) in [
        ("host,attacker\n203.0.113.1,192.0.2.7\n", &["Attacker"][..], "192.0.2.7/32"),
        ("Report\n\nsource.ip;to\n192.0.2.7;203.0.113.1\n", &["source.ip"], "192.0.2.7/32"),
        ("host,attacker\n203.0.113.1,192.0.2.7\n", &["2"], "192.0.2.7/32"),
        ("192.0.2.7 203.0.113.1\n192.0.2.9 203.0.113.1\n", &["1"], "192.0.2.7/32 192.0.2.9/32"),
        ("v4,v6\n192.0.2.7,\n,2001:db8::1\n", &["v4", "v6"], "192.0.2.7/32 2001:db8::1/128"),
        ("peer,network,netmask\n203.0.113.1,192.0.2.0,255.255.255.0\n", &["network"], "192.0.2.0/24"),
        ("ip\n192.0.2.7\n", &["ip"], "192.0.2.7/32"),
        ("# none\n", &["ip"], ""),
        (r#"{"allow": ["203.0.113.1"], "deny": ["192.0.2.7"]}"#, &["deny"], "192.0.2.7/32"),
        (r#"[{"ip": "203.0.113.1", "attacker": "192.0.2.7"}]"#, &["attacker"], "192.0.2.7/32"),
        (r#"{"a": {"ips": ["203.0.113.1"]}, "b": {"ips": ["192.0.2.7"]}}"#, &["b"], "192.0.2.7/32"),
    ] {
        assert_eq!(read(text, columns), expected, "{text:?}");
    }
}

#[test]
fn a_wrong_choice_is_an_error() {
    for (text, column, expected) in [
        ("host,attacker\n203.0.113.1,192.0.2.7\n", "atacker", "no column or JSON key \"atacker\""),
        (r#"{"deny": ["192.0.2.7"]}"#, "block", "no column or JSON key \"block\""),
        ("host,attacker\n203.0.113.1,\n", "attacker", "line 2:"),
        ("host,attacker\n", "attacker", "header without entries"),
        ("192.0.2.7,x\n", "3", "line 1:"),
        ("add bad 192.0.2.7\n", "1", "fixed format"),
    ] {
        assert!(read(text, &[column]).contains(expected), "{text:?}: {}", read(text, &[column]));
    }
}

#[test]
fn an_empty_json_list_lacks_no_column() {
    for text in ["null", "null\n", "[]", "[\n]\n"] {
        assert_eq!(read(text, &["value"]), "", "{text:?}");
        assert_eq!(read(text, &[]), "", "{text:?}");
    }
    assert!(read(r#"{"message": "access forbidden"}"#, &["value"]).contains("no column or JSON key"));
}

#[test]
fn a_decision_of_another_scope_is_skipped_with_a_note() {
    let decisions = r#"[
        {"scope": "Ip", "type": "ban", "value": "192.0.2.7"},
        {"scope": "Country", "type": "ban", "value": "NL"},
        {"value": "203.0.113.1", "type": "ban", "scope": "username"},
        {"value": "198.51.100.0/24", "scenario": "manual", "scope": "range"},
        {"scope": "global", "value": "192.0.2.9"},
        {"value": ["192.0.2.11"]}
    ]"#;
    let list = read_columns(decisions.as_bytes(), &["value".to_owned()]).expect("a valid list");
    let prefixes = Vec::from_iter(list.addresses.iter().map(|prefix| prefix.to_string()));
    assert_eq!(prefixes, ["192.0.2.7/32", "192.0.2.9/32", "192.0.2.11/32", "198.51.100.0/24"]);
    assert!(
        list.warnings[0].starts_with("skipped a decision with the scope \"Country\""),
        "{:?}",
        list.warnings
    );
    assert!(read(r#"[{"scope": "Ip", "type": "ban", "value": "NL"}]"#, &["value"]).contains("\"NL\""));
}

#[test]
fn a_downloaded_decision_ends_after_its_duration() {
    let decisions = r#"[
        {"duration": "3h59m55.123456789s", "scope": "Ip", "type": "ban", "value": "192.0.2.1"},
        {"duration": "5s", "scope": "Ip", "type": "ban", "value": "192.0.2.1"},
        {"scope": "Range", "type": "ban", "value": "198.51.100.7/24", "duration": "500ms"},
        {"duration": "-1.5s", "scope": "Ip", "type": "ban", "value": "192.0.2.3"},
        {"duration": "soon", "scope": "Ip", "type": "ban", "value": "192.0.2.5"},
        {"duration": "5s", "value": "192.0.2.7"},
        {"duration": "5s", "scope": "Ip", "type": "ban", "value": "192.0.2.7"}
    ]"#;
    let feed = Feed { columns: vec!["value".to_owned()], ..feed() };
    let list = read_download(decisions.as_bytes(), &feed, 1_000).expect("a valid list");
    for (address, expiry) in [
        ("192.0.2.1", Some(14_396_123)),
        ("198.51.100.200", Some(1_500)),
        ("192.0.2.3", Some(0)),
        ("192.0.2.5", None),
        ("192.0.2.7", None),
    ] {
        let address = address.parse().expect("an address");
        assert!(list.addresses.contains(address), "{address}");
        assert_eq!(list.timetable.expiry_of(address), expiry, "{address}");
    }

    let file = read_columns(decisions.as_bytes(), &feed.columns).expect("a valid list");
    assert_eq!(file.addresses, list.addresses);
    assert!(file.timetable.is_empty(), "a file has no time from which to count");
    let invalid = br#"[{"duration": "5s", "scope": "Ip", "type": "ban", "value": "NL"}]"#;
    assert!(read_download(invalid, &feed, 0).expect_err("no address").contains("\"NL\""));
}
