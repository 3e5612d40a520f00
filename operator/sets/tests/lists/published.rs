//! JSON lists, `ipset save` and RIR delegation files.

use sluice_policy::ListFormat;
use sluice_sets::{Selection, read_list};

use super::{assert_read, assert_rejected, shown};

const BOTH: &str = "192.0.2.0/24 2001:db8::/32";

#[test]
fn json_forms_are_read() {
    let aws = r#"{"syncToken": "1", "prefixes": [{"ip_prefix": "192.0.2.0/24", "region": "x"}],
                  "ipv6_prefixes": [{"ipv6_prefix": "2001:db8::/32"}]}"#;
    let google =
        r#"{"prefixes": [{"ipv4Prefix": "192.0.2.0/24", "scope": "x"}, {"ipv6Prefix": "2001:db8::/32"}]}"#;
    assert_read(&[
        (aws, BOTH),
        (google, BOTH),
        ("# today\n{\"cidr\":\"192.0.2.0/24\",\"sblid\":\"SBL1\"}\n{\"network\":\"2001:db8::/32\"}\n", BOTH),
        (r#"["192.0.2.0/24", "2001:db8::/32"]"#, BOTH),
        (r#"{"ip": "192.0.2.7", "network": "192.0.0.0/8"}"#, "192.0.2.7/32"),
        (r#"{"network": "192.0.2.0", "prefix_length": 24}"#, "192.0.2.0/24"),
    ]);
}

#[test]
fn range_files_of_other_providers_are_read() {
    let files = [
        // Azure, Oracle Cloud, GitHub, ipverse, Atlassian and Microsoft 365.
        r#"{"changeNumber": 1, "values": [{"name": "A", "properties": {"regionId": 0, "addressPrefixes": [V4, V6],
            "networkFeatures": null}}]}"#,
        r#"{"regions": [{"region": "a", "cidrs": [{"cidr": V4, "tags": ["OCI"]}, {"cidr": V6}]}]}"#,
        r#"{"verifiable_password_authentication": false, "ssh_keys": ["a"], "hooks": [V4], "web": [V6],
            "domains": {"website": ["*.example"]}}"#,
        r#"{"countryCode": "XX", "prefixes": {"ipv4": [V4], "ipv6": [V6]}}"#,
        r#"{"items": [{"network": "192.0.2.0", "mask_len": 24, "cidr": V4, "mask": "255.255.255.0"}, {"cidr": V6}]}"#,
        r#"[{"serviceArea": "a", "ips": [V4, V6]}, {"serviceArea": "b", "urls": ["a.example"]}]"#,
        r#"{"regions": ["north"], "prefixes": [V4, V6]}"#,
    ];
    for file in files {
        assert_read(&[(&file.replace("V4", "\"192.0.2.0/24\"").replace("V6", "\"2001:db8::/32\""), BOTH)]);
    }
}

#[test]
fn addresses_under_unknown_keys_are_rejected_if_they_may_be_the_list() {
    assert_rejected(&[
        (r#"{"allow": ["192.0.2.7"], "deny": ["192.0.2.9"]}"#, r#"under "allow", "deny", which may"#),
        (r#"{"ip": "203.0.113.1", "attacker": "192.0.2.7"}"#, r#"under "attacker","#),
        (r#"{"values": ["192.0.2.7", "x"]}"#, r#"under "values","#),
    ]);
    assert_read(&[(
        r#"{"cidr": "192.0.2.0/24", "gateway": "192.0.2.1", "reporter": "203.0.113.1"}"#,
        "192.0.2.0/24",
    )]);
}

#[test]
fn broken_json_is_rejected() {
    assert_rejected(&[
        ("{\"prefixes\": [{\"ip_prefix\": \"192.0.2.0/24\"}", "cut short"),
        ("{\"cidr\":\"192.0.2.0/24\"}\n{\"cidr\":\"192.0", "line 2: the JSON ends"),
        ("{\"cidr\":\"192.0.2.0/24\"}\n{\"cidr\":\"x\"}\n", "line 2: \"x\" is not a prefix"),
        ("{\"error\": \"too many requests\"}", "has no address"),
        ("{\"cidr\" 1}", "invalid JSON"),
    ]);
}

#[test]
fn spamhaus_list_needs_its_closing_line() {
    let records =
        "{\"cidr\":\"192.0.2.0/24\",\"sblid\":\"SBL1\"}\n{\"cidr\":\"2001:db8::/32\",\"sblid\":\"SBL2\"}\n";
    let read = |end: &str| {
        let list = read_list(format!("{records}{end}").as_bytes(), ListFormat::SpamhausJson);
        list.map_or_else(|error| error.to_string(), |list| shown(&list))
    };
    assert_eq!(read("{\"type\":\"metadata\",\"records\":2}\n"), BOTH);
    assert!(
        read("{\"type\":\"metadata\",\"records\":3}\n")
            .contains("line 3 declares 3 records, but the list has 2")
    );
    assert!(read("").contains("closing metadata line is missing"));
}

#[test]
fn ipset_save_is_read() {
    let text = "create bad hash:net family inet\nadd bad 192.0.2.0/24 timeout 60 comment \"a nomatch b\"\n\
                create bad6 hash:net family inet6\nadd bad6 2001:db8::/32\n";
    assert_read(&[
        (text, BOTH),
        ("create a hash:ip family inet netmask 24\nadd a 192.0.2.0\n", "192.0.2.0/24"),
    ]);
    assert_rejected(&[
        ("create a hash:ip bitmask 255.0.255.0\nadd a 192.0.2.0\n", "has a bitmask"),
        ("add bad 192.0.2.7\nadd good 192.0.2.8\n", "another ipset than bad"),
        ("add bad 192.0.2.7 nomatch\n", "spec.except"),
        ("add bad 192.0.2.7,tcp:22\n", "hash:ip"),
        ("add bad 192.0.2.7\ndel bad 192.0.2.7\n", "line 2:"),
    ]);
}

#[test]
fn delegation_file_is_filtered_by_country() {
    let text = "2|ripencc|1|5|19830705|20260101|+0100\nripencc|*|ipv4|*|3|summary\n\
                ripencc|NL|asn|64500|1|20100101|allocated\nripencc|NL|ipv4|10.0.0.0|768|20100101|allocated|id\n\
                ripencc|BE|ipv4|192.0.2.0|256|20100101|assigned\nripencc||ipv4|198.51.100.0|256||available\n\
                ripencc|NL|ipv6|2001:db8::|32|20100101|allocated\n";
    let list = read_list(text.as_bytes(), ListFormat::Plain).expect("a list");
    let dutch = Selection { countries: vec!["NL".to_owned()], ..Selection::default() };
    assert_eq!(shown(&list.clone().select(&dutch).expect("few")), "10.0.0.0/23 10.0.2.0/24 2001:db8::/32");
    assert!(
        list.check_selection(&Selection::default())
            .expect_err("no choice")
            .to_string()
            .contains("spec.countries")
    );
    let cut = &text[..text.rfind("ripencc").expect("a last line")];
    assert_rejected(&[(cut, "declares 5 records, but the list has 4")]);
    let plain = read_list(b"192.0.2.7\n", ListFormat::Plain).expect("a list");
    assert!(plain.check_selection(&dutch).is_err());
}
