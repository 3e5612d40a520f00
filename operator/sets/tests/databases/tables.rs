//! The table layouts of the usual publishers, with addresses from the ranges for documentation and benchmarks.

use sluice_sets::read_database;

use super::{look_up, select, selection};
use crate::lists::shown;

const RANGE: &str = "198.18.0.0/23 198.18.2.0/24";

#[test]
fn the_layouts_of_the_usual_publishers_are_read() {
    const FULL: &str = "NL, AS64500 Example, Inc.";
    for (text, origin) in [
        // DB-IP: countries, cities and autonomous systems.
        ("0.0.0.0,0.255.255.255,ZZ\n198.18.0.0,198.18.2.255,NL\n198.18.3.0,198.18.3.9,GB\n", "NL"),
        (
            "198.18.0.0,198.18.2.255,EU,NL,Utrecht,Town,52.1,5.1\n198.18.3.0,198.18.3.9,NA,US,Ohio,Town,40,-83\n",
            "NL",
        ),
        (
            "198.18.0.0,198.18.2.255,64500,\"Example, Inc.\"\n198.18.3.0,198.18.3.9,64501,Other\n",
            "AS64500 Example, Inc.",
        ),
        // IP2Location: IPv4, IPv6 and autonomous systems.
        ("\"0\",\"16777215\",\"-\",\"-\"\n\"3323068416\",\"3323069183\",\"NL\",\"Netherlands\"\n", "NL"),
        (
            "\"0\",\"281470681743359\",\"-\",\"-\"\n\"281474004811776\",\"281474004812543\",\"NL\",\"Netherlands\"\n",
            "NL",
        ),
        (
            "\"3323068416\",\"3323068927\",\"198.18.0.0/23\",\"64500\",\"Example\"\n\
             \"3323068928\",\"3323069183\",\"198.18.2.0/24\",\"64500\",\"Example\"\n",
            "AS64500 Example",
        ),
        // iptoasn, with addresses and with numbers.
        (
            "198.17.0.0\t198.17.255.255\t0\tNone\tNot routed\n198.18.0.0\t198.18.2.255\t64500\tNL\tExample, Inc.\n\
             198.18.3.0\t198.18.3.9\t64501\tGB\t\"Open\n",
            FULL,
        ),
        ("3323068416\t3323069183\t64500\tNL\tExample, Inc.\n", FULL),
        // IPinfo, with networks and with ranges.
        (
            "network,country,country_code,continent,continent_code,asn,as_name,as_domain\n\
             198.18.0.0/23,Netherlands,NL,Europe,EU,AS64500,\"Example, Inc.\",example.com\n\
             198.18.2.0/24,Netherlands,NL,Europe,EU,AS64500,\"Example, Inc.\",example.com\n\
             198.18.3.7,Namibia,NA,Africa,AF,,,\n",
            FULL,
        ),
        (
            "start_ip,end_ip,continent,country,asn,as_name\n198.18.0.0,198.18.2.255,EU,NL,AS64500,\"Example, Inc.\"\n",
            FULL,
        ),
        // MaxMind: autonomous systems, and the two older tables.
        (
            "network,autonomous_system_number,autonomous_system_organization\n198.18.0.0/23,64500,Example\n\
             198.18.2.0/24,64500,Example\n",
            "AS64500 Example",
        ),
        ("\"198.18.0.0\",\"198.18.2.255\",\"3323068416\",\"3323069183\",\"NL\",\"Netherlands\"\n", "NL"),
        ("3323068416,3323069183,\"AS64500 Example\"\n", "AS64500 Example"),
        // A routing table, a geofeed (RFC 8805), and lists that people write.
        ("198.18.0.0\t23\t64500\n198.18.2.0\t24\t64501_64500\n198.18.3.0\t24\t64502,64503\n", "AS64500"),
        (
            "# prefix,country,region,city\n198.18.0.0/23,NL,NL-UT,Town,\n198.18.2.0/24,nl,,,\n198.18.3.0/24,,,,\n",
            "NL",
        ),
        ("198.18.0.0-198.18.2.255 NL\n198.18.3.0/24 GB\n", "NL"),
        ("198.18.0.0,255.255.254.0,NL\n198.18.2.0,255.255.255.0,NL\n", "NL"),
        ("Von;Bis;Land\n198.18.0.0;198.18.2.255;NL\n", "NL"),
    ] {
        for code in ["NL", "AS64500"].into_iter().filter(|code| origin.contains(code)) {
            assert_eq!(select(text, code), RANGE, "{code} of {text}");
        }
        assert_eq!(look_up(&[text.as_bytes()], "198.18.1.7"), origin, "{text}");
    }
}

#[test]
fn ipv6_ranges_are_read_as_addresses_and_as_numbers() {
    let (first, last) = (0x2001_0db8_u128 << 96, (0x2001_0db9_u128 << 96) - 1);
    for text in
        ["2001:db8::,2001:db8:ffff:ffff:ffff:ffff:ffff:ffff,NL\n".to_owned(), format!("{first},{last},NL\n")]
    {
        assert_eq!(select(text, "NL"), "2001:db8::/32");
    }
}

#[test]
fn a_more_specific_network_overrides_a_wider_one() {
    let text = "198.18.1.0/24,GB\n198.18.0.0/22,NL\n";
    assert_eq!([select(text, "NL"), select(text, "GB")], ["198.18.0.0/24 198.18.2.0/23", "198.18.1.0/24"]);
}

#[test]
fn chosen_columns_decide_between_candidates() {
    let text = b"sensor,attacker,country,registry\n203.0.113.1,192.0.2.7,GB,NL\n";
    assert!(select(text, "GB").contains("more than one address"));
    let list = read_database(text, &["Attacker".to_owned()]).expect("a database");
    assert_eq!(shown(&list.select(&selection("GB")).expect("few")), "192.0.2.7/32");
}

#[test]
fn a_broken_row_is_an_error_with_its_line() {
    let first = "198.18.0.0,198.18.2.255,NL,64500\n";
    for (row, problem) in [
        ("198.18.3.0,198.18.3.255,G", "instead of a country code"),
        ("198.18.3.0,198.18.3.255,GB,\"64,501\"\n", "instead of an AS number"),
        ("198.18.3.0,198.18.3.25", "too few columns"),
        ("198.18.3.0,,GB,64501\n", "is not a prefix"),
        ("198.18.3.9,198.18.3.0,GB,64501\n", "reversed range"),
        ("198.18.3.0,2001:db8::,GB,64501\n", "mixes IPv4 and IPv6"),
        ("198.18.3.0,198.18.3.9,GB,64501,\"open\n198.18.4.0,198.18.4.9,NL,64500,\"x\"\n", "open quote"),
    ] {
        let error = select(format!("{first}{row}"), "NL");
        assert!(error.starts_with("line 2: ") && error.contains(problem), "{row}: {error}");
    }
    assert!(select(format!("198.18.3.300,198.18.3.400,GB,1\n{first}"), "NL").starts_with("line 1: "));
    assert!(select("198.18.0.0,1024,NL\n", "NL").contains("a prefix length or a size"));
    assert!(select("network,geoname_id\n198.18.0.0/24,2750405\n", "NL").contains("use the MMDB edition"));
}
