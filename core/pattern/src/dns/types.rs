//! The names of query types (IANA, Resource Record Types).

#[rustfmt::skip]
const NAMES: [(&str, u16); 50] = [
    ("A", 1), ("NS", 2), ("CNAME", 5), ("SOA", 6), ("NULL", 10), ("PTR", 12), ("HINFO", 13),
    ("MX", 15), ("TXT", 16), ("RP", 17), ("AFSDB", 18), ("SIG", 24), ("KEY", 25), ("AAAA", 28),
    ("LOC", 29), ("SRV", 33), ("NAPTR", 35), ("KX", 36), ("CERT", 37), ("A6", 38), ("DNAME", 39),
    ("OPT", 41), ("APL", 42), ("DS", 43), ("SSHFP", 44), ("IPSECKEY", 45), ("RRSIG", 46), ("NSEC", 47),
    ("DNSKEY", 48), ("DHCID", 49), ("NSEC3", 50), ("NSEC3PARAM", 51), ("TLSA", 52), ("SMIMEA", 53), ("HIP", 55),
    ("CDS", 59), ("CDNSKEY", 60), ("OPENPGPKEY", 61), ("CSYNC", 62), ("ZONEMD", 63), ("SVCB", 64), ("HTTPS", 65),
    ("SPF", 99), ("TKEY", 249), ("TSIG", 250), ("IXFR", 251), ("AXFR", 252), ("ANY", 255), ("URI", 256),
    ("CAA", 257),
];

/// Accepts a name in any case, a number, or a number behind `TYPE` (RFC 3597).
///
/// # Errors
/// Returns the message for anything else.
pub fn parse_type(text: &str) -> Result<u16, String> {
    let upper = text.to_ascii_uppercase();
    let named = NAMES.iter().find(|(name, _)| *name == upper).map(|(_, number)| *number);
    named.or_else(|| upper.trim_prefix("TYPE").parse().ok()).ok_or_else(|| {
        format!("\"{text}\" is not a DNS type: write a name such as A, AAAA, TXT or ANY, or a number from 0 to 65535")
    })
}

pub fn type_name(qtype: u16) -> String {
    let named = NAMES.iter().find(|(_, number)| *number == qtype);
    named.map_or_else(|| format!("TYPE{qtype}"), |(name, _)| (*name).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_parses_from_its_name() {
        assert!((0..300).all(|qtype| parse_type(&type_name(qtype)) == Ok(qtype)));
        assert_eq!(["any", "28", "type65"].map(parse_type), [Ok(255), Ok(28), Ok(65)]);
        assert!(["", "AAA", "65536"].iter().all(|text| parse_type(text).is_err()));
    }
}
