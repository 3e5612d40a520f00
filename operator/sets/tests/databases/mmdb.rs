//! MaxMind DB files.

use serde_json::{Value, json};
use sluice_policy::ListFormat;
use sluice_sets::{Selection, read_list};

use super::mmdb_file::{Record, file, mmdb};
use super::{look_up, select};
use crate::lists::packed::{gzip, tar};

/// The other network shows that only the selected one is taken.
fn with(record: Value) -> Vec<u8> {
    let other = json!({"country_code": "GB", "asn": 64501});
    mmdb(&[("198.18.0.0/24", record.clone()), ("198.18.1.0/24", other), ("2001:db8::/32", record)])
}

const SELECTED: &str = "198.18.0.0/24 2001:db8::/32";

#[test]
fn the_record_layouts_of_the_usual_publishers_are_read() {
    let country = |code| json!({"geoname_id": 1, "iso_code": code, "names": {"en": "Name"}});
    let system = json!({"autonomous_system_number": 64500, "autonomous_system_organization": "Example"});
    for (record, origin) in [
        (
            json!({"continent": {"code": "EU"}, "country": country("NL"), "registered_country": country("US")}),
            "NL",
        ),
        (json!({"registered_country": country("NL")}), "NL"),
        (json!({"country_code": "NL"}), "NL"),
        (json!("nl"), "NL"),
        (system.clone(), "AS64500 Example"),
        (json!({"country": country("NL"), "traits": system}), "NL, AS64500 Example"),
        (json!({"country": "NL", "asn": "AS64500", "as_name": "Example"}), "NL, AS64500 Example"),
        (
            json!({"country": "Netherlands", "country_code": "NL", "asn": "64500", "org": "Example"}),
            "NL, AS64500 Example",
        ),
        (json!({"asn": 64500, "name": "\u{1b}[31m"}), r"AS64500 \u{1b}[31m"),
    ] {
        let bytes = with(record);
        for code in ["NL", "AS64500"].into_iter().filter(|code| origin.contains(code)) {
            assert_eq!(select(&bytes, code), SELECTED, "{origin}");
        }
        assert_eq!(
            [look_up(&[&bytes[..]], "198.18.0.255"), look_up(&[&bytes[..]], "2001:db8::1")],
            [origin; 2]
        );
    }
}

#[test]
fn a_database_may_be_packed_or_end_with_a_line_break() {
    let bytes = with(json!({"country_code": "NL"}));
    let archive = tar(&[("Test_20260101/LICENSE.txt", b"terms"), ("Test_20260101/Test.mmdb", &bytes[..])]);
    // The feed poller appends a line break to a complete download.
    for form in [gzip(&bytes), gzip(&archive), [&archive[..], b"\n"].concat(), [&bytes[..], b"\n"].concat()] {
        assert_eq!(select(form, "NL"), SELECTED);
    }
}

#[test]
fn a_database_needs_a_selection_and_something_to_select() {
    let list = read_list(&with(json!({"country_code": "NL"})), ListFormat::Plain).expect("a database");
    assert!(
        list.check_selection(&Selection::default())
            .expect_err("no choice")
            .to_string()
            .contains("spec.countries")
    );
    assert!(
        select(mmdb(&[("198.18.0.0/24", json!({"kind": "proxy"}))]), "NL")
            .starts_with("has no country codes or AS")
    );
}

#[test]
fn a_truncated_database_is_rejected() {
    let bytes = with(json!({"country_code": "NL"}));
    for length in (64..bytes.len()).step_by(7) {
        let found = select(&bytes[..length], "NL");
        assert!(found.starts_with("is damaged or was cut short"), "{length}: {found}");
    }
}

#[test]
fn a_tree_with_endless_branches_is_rejected() {
    let mut nodes: Vec<_> = (1..128).map(|next| [Record::Node(next); 2]).collect();
    nodes.push([Record::Empty; 2]);
    assert!(select(file(&nodes, &[]), "NL").contains("its search tree repeats itself"));
}
