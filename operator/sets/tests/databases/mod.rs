//! Tests the selection of countries and AS numbers from databases, and the lookup of addresses in them.

mod mmdb;
mod mmdb_file;
mod tables;
mod variants;

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_policy::{ListRef, SetDefinition, parse_asn};
use sluice_sets::{ListState, Resolution, Selection, origin_of, read_database, resolve};

use crate::lists::shown;

/// Takes sorted codes such as `NL AS64500`.
fn selection(codes: &str) -> Selection {
    let codes = || codes.split_whitespace();
    let countries = codes().filter(|code| code.len() == 2).map(str::to_owned).collect();
    Selection { countries, asns: codes().filter_map(parse_asn).collect(), lookup_only: false }
}

/// Returns the selected prefixes, or the error.
fn select(bytes: impl AsRef<[u8]>, codes: &str) -> String {
    let selection = selection(codes);
    match read_database(bytes.as_ref(), &[]).and_then(|list| list.check_selection(&selection).map(|()| list))
    {
        Ok(list) => shown(&list.select(&selection).expect("few prefixes")),
        Err(error) => error.to_string(),
    }
}

fn look_up(files: &[&[u8]], address: &str) -> String {
    let lists: Vec<_> = files.iter().map(|bytes| read_database(bytes, &[]).expect("a database")).collect();
    let databases = lists.iter().flat_map(|list| &list.databases).map(|database| &**database);
    origin_of(address.parse().expect("an address"), databases).to_string()
}

fn resolved(files: &[&str], Selection { countries, asns, lookup_only }: Selection) -> Resolution {
    let lists = (0..files.len()).map(|index| ListRef::File(index.to_string())).collect();
    let set = SetDefinition { lists, countries, asns, lookup_only, ..SetDefinition::default() };
    let list = |_: &SetDefinition, wanted: &ListRef| {
        let text = files[wanted.to_string().parse::<usize>().expect("an index")];
        let good = Some(Arc::new(read_database(text.as_bytes(), &[]).expect("a database")));
        Some(ListState { good, ..ListState::default() })
    };
    resolve(&[("geo", &set)].into(), &list, &BTreeMap::new(), 0).remove("geo").expect("the set")
}

const RIPE: &str =
    "ripencc|NL|ipv4|198.18.0.0|256|20100101|allocated\nripencc|GB|ipv4|198.18.4.0|256|20100101|allocated\n";
const ARIN: &str = "arin|US|ipv4|198.18.8.0|256|20100101|allocated\n";
const SYSTEMS: &str = "198.18.0.0/16,64500,Example\n198.19.0.0/16,64501,Other\n";

#[test]
fn a_code_that_no_list_has_causes_a_warning() {
    for (files, codes, expected) in [
        (&[RIPE, ARIN][..], "NL US", ""),
        (&[RIPE, SYSTEMS], "NL AS64501", ""),
        (&[RIPE, ARIN], "NL UK", "no address belongs to UK (the United Kingdom is GB): correct"),
        (&[RIPE, SYSTEMS], "BE NL AS64502", "no address belongs to BE, AS64502: correct"),
        (&[RIPE], "NL AS64500", "no address belongs to AS64500: correct"),
        (&[], "NL", "no address belongs to NL: Sluice has no data of its own"),
    ] {
        let set = resolved(files, selection(codes));
        let warnings = set.warnings.concat();
        assert_eq!(set.unresolved, None, "{codes}");
        assert!(
            warnings.starts_with(expected) && warnings.is_empty() == expected.is_empty(),
            "{codes}: {warnings}"
        );
    }
}

#[test]
fn countries_and_as_numbers_add_up() {
    let contents = resolved(&[RIPE, SYSTEMS], selection("NL AS64501")).contents.expect("contents");
    let prefixes: Vec<String> = contents.addresses.iter().map(|net| net.to_string()).collect();
    assert_eq!((prefixes.join(" ").as_str(), contents.entries), ("198.18.0.0/24 198.19.0.0/16", 2));
}

#[test]
fn a_set_for_lookups_has_no_addresses() {
    let set = resolved(&[RIPE, SYSTEMS], Selection { lookup_only: true, ..Selection::default() });
    assert!(set.warnings.is_empty() && set.contents.expect("contents").addresses.is_empty());
}

#[test]
fn a_list_that_cannot_have_the_selection_is_an_error() {
    assert!(select(RIPE, "AS64500").starts_with("has no AS numbers, so spec.asns selects nothing"));
    assert!(select(SYSTEMS, "NL").starts_with("has no country codes, so spec.countries selects nothing"));
    for plain in ["192.0.2.7\n", "ip,note\n192.0.2.7,scans\n", r#"["192.0.2.7"]"#, "add bad 192.0.2.7\n"] {
        assert!(select(plain, "NL").contains("move it to another set"), "{plain}");
    }
}

#[test]
fn a_lookup_combines_databases() {
    let files = ["198.18.0.0/15,ZZ\n", RIPE, SYSTEMS].map(str::as_bytes);
    assert_eq!(look_up(&files, "198.18.0.7"), "NL, AS64500 Example");
    assert_eq!(look_up(&files, "198.19.0.7"), "AS64501 Other");
    assert_eq!(look_up(&files, "2001:db8::1"), "");
}
