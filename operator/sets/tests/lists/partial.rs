//! Lists of which a part has no effect. Each such part causes a warning.

use std::time::Duration;

use sluice_policy::{Feed, ListFormat, MaxGrowth};
use sluice_sets::{AddressList, read_download, read_unmerged};

use super::{assert_read, shown};

pub fn feed() -> Feed {
    Feed {
        url: String::new(),
        format: ListFormat::Plain,
        interval: Duration::ZERO,
        timeout: Duration::ZERO,
        max_bytes: 0,
        min_entries: 0,
        max_shrink: 0,
        max_growth: MaxGrowth::Unlimited,
        countries: Vec::new(),
        asns: Vec::new(),
        lookup_only: false,
        columns: Vec::new(),
        max_invalid_lines: None,
    }
}

fn download(text: &str, max_invalid_lines: u32) -> Result<AddressList, String> {
    let feed = Feed { max_invalid_lines: Some(max_invalid_lines), ..feed() };
    read_download(text.as_bytes(), &feed, 0)
}

fn warnings(text: &str) -> String {
    download(text, 0).expect(text).warnings.join("\n")
}

#[test]
fn a_mapped_address_is_ipv4_and_a_mapped_prefix_is_not() {
    assert_read(&[
        ("::ffff:192.0.2.7\n::ffff:c000:209/128\n", "192.0.2.7/32 192.0.2.9/32"),
        ("[\"::ffff:192.0.2.7\"]", "192.0.2.7/32"),
        ("::ffff:0:0/96\n", "::ffff:0.0.0.0/96"),
    ]);
    assert!(warnings("::ffff:192.0.2.0/120\n").ends_with("if IPv4 is meant, write 192.0.2.0/24"));
    assert_eq!(warnings("::ffff:0:0/96\n"), "");
}

#[test]
fn an_address_that_became_a_comment_is_reported() {
    for text in
        ["192.0.2.0/24; 203.0.113.0/24\n", "192.0.2.7 ; 203.0.113.9 ; old\n", "192.0.2.7,203.0.113.9 too\n"]
    {
        assert!(
            warnings(text).starts_with("line 1: ") && warnings(text).contains("a second address"),
            "{text:?}"
        );
    }
    for text in
        ["192.0.2.7 # 203.0.113.9\n", "192.0.2.7 ; seen by 203.0.113.9\n", "192.0.2.0/24 ; 192.0.2.7 scans\n"]
    {
        assert_eq!(warnings(text), "", "{text:?}");
    }
}

#[test]
fn an_address_beside_a_clearly_named_entry_is_reported_and_the_list_is_read() {
    for (text, warning) in [
        ("ip,sensor\n192.0.2.7,203.0.113.1\n", "in a column that is not read"),
        ("gateway,network\n203.0.113.1,192.0.2.7/32\n", "in a column that is not read"),
        ("network,peer\n192.0.2.7/32,203.0.113.1\n", "in a column that is not read"),
        ("ip,attacked_host\n192.0.2.7,203.0.113.1\n", "in a column that is not read"),
        ("src_ip,attack_target\n192.0.2.7,203.0.113.1\n", "in a column that is not read"),
        ("host,sensor\n192.0.2.7,203.0.113.1\n", "in a column that is not read"),
        (r#"{"cidr": "192.0.2.7/32", "source": "203.0.113.1"}"#, r#"under "source","#),
        (r#"{"source": "203.0.113.1", "prefixes": ["192.0.2.7"]}"#, r#"under "source","#),
        (r#"{"network": ["203.0.113.0/24"], "ip": "192.0.2.7"}"#, r#"under "network","#),
        (r#"{"allow": {"ips": ["203.0.113.1"]}, "ips": ["192.0.2.7"]}"#, r#"under "allow","#),
        (r#"{"ip": "192.0.2.7", "networks": ["203.0.113.0/24"]}"#, r#"under "networks","#),
        (r#"[{"ip": "192.0.2.7", "subnet": "203.0.113.0/24"}]"#, r#"under "subnet","#),
    ] {
        assert_read(&[(text, "192.0.2.7/32")]);
        assert!(warnings(text).contains(warning), "{text:?}: {}", warnings(text));
    }
}

#[test]
fn a_feed_skips_and_counts_invalid_lines_up_to_its_limit() {
    for text in [
        "192.0.2.7\nevil.example\n192.0.2.9\n192.0.2.300\n",
        "evil.example\n192.0.2.300\n192.0.2.7\n192.0.2.9\n",
        "oops\nevil.example\n192.0.2.7\n192.0.2.9\n",
        "ip,note\nunknown,a\n192.0.2.7,b\n,c\n192.0.2.9,d\n",
        "[\"192.0.2.7\", null, \"x\", \"192.0.2.9\"]",
        "add a x\nadd a 192.0.2.7\nadd a y\nadd a 192.0.2.9\n",
    ] {
        let list = download(text, 2).expect(text);
        assert_eq!(
            (shown(&list).as_str(), list.entries, list.skipped),
            ("192.0.2.7/32 192.0.2.9/32", 2, 2),
            "{text:?}"
        );
        assert!(
            list.warnings[0].starts_with("skipped ") && list.warnings[0].ends_with("(2 such lines in all)")
        );
        assert!(download(text, 1).expect_err(text).contains("exceeds maxInvalidLines 1"), "{text:?}");
        assert!(!download(text, 0).expect_err(text).contains("maxInvalidLines"), "{text:?}");
    }
    assert!(download("192.0.2.7\n203.0.113.0/2", 9).expect_err("truncated").contains("cut short"));
}

#[test]
fn host_bits_under_a_very_short_prefix_cause_a_warning() {
    assert_eq!(
        warnings("192.0.2.1\n198.51.100.7/2\n"),
        "198.51.100.7/2 covers all of 192.0.0.0/2: check the prefix length"
    );
    assert_eq!(warnings("198.51.100.7/24\n224.0.0.0/3\n"), "");
}

#[test]
fn the_kind_of_a_warning_and_not_its_text_makes_a_list_too_wide() {
    let read = |text: &str| read_unmerged(text.as_bytes(), &[], 1 << 20).unwrap();

    let short_prefix = read("192.0.2.0/2\n");
    assert_eq!(
        short_prefix.too_wide.unwrap(),
        "192.0.2.0/2 covers all of 192.0.0.0/2: check the prefix length"
    );

    let quoting = read("192.0.2.7 ; 198.51.100.9 check the prefix length\n");
    assert!(quoting.warnings[0].contains("check the prefix length"), "{quoting:?}");
    assert_eq!(quoting.too_wide, None);
}

#[test]
fn the_countries_of_a_short_block_list_are_remarks() {
    let rows = "192.0.2.0\t192.0.2.255\t24\t310\tEXAMPLE-A\tNL\tabuse@a.example\n\
                198.51.100.0\t198.51.100.255\t24\t295\tEXAMPLE-B\tUS\tNone\n";
    for head in ["# Columns (tab delimited):\n", "Start\tEnd\tNetblock\tAttacks\tName\tCountry\temail\n"] {
        let list = download(&format!("{head}{rows}"), 0).expect(head);
        assert_eq!(shown(&list), "192.0.2.0/24 198.51.100.0/24");
        assert!(list.warnings.is_empty(), "{:?}", list.warnings);
    }
    assert!(warnings("192.0.2.0/24,NL\n198.18.0.0/16,US\n").contains("takes every row"));
}
