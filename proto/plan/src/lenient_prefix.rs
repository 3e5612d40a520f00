//! Parses prefixes in the spellings that `IpNet` rejects, but that the fleet configuration, address lists and Kubernetes allow.

use ipnet::IpNet;

const IPV6_GROUPS: usize = 8;

/// Parses `ADDRESS/LENGTH`. An IPv4 octet may have leading zeros, and is still decimal. A `::` may replace no group.
pub fn lenient_prefix(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    let address = without_empty_gap(without_leading_zeros(address));
    format!("{address}/{length}").parse().ok()
}

/// Changes an IPv4 address, or the one at the end of an IPv6 address.
fn without_leading_zeros(address: &str) -> String {
    if !address.contains('.') {
        return address.to_owned();
    }
    let ipv4_start = address.rfind(':').map_or(0, |colon| colon + 1);
    let (groups, ipv4) = address.split_at(ipv4_start);
    let octets: Vec<&str> = ipv4.split('.').map(unpadded).collect();
    groups.to_owned() + &octets.join(".")
}

fn unpadded(octet: &str) -> &str {
    match octet.as_bytes() {
        [b'0', b'0', _] => &octet[2..],
        [b'0', _] | [b'0', _, _] => &octet[1..],
        _ => octet,
    }
}

/// Removes the `::` from an IPv6 address that has all its groups.
fn without_empty_gap(address: String) -> String {
    let parts = address.split(':').filter(|part| !part.is_empty());
    // An IPv4 address fills two groups.
    let groups: usize = parts.map(|part| if part.contains('.') { 2 } else { 1 }).sum();
    match address.split_once("::") {
        Some(("", tail)) if groups == IPV6_GROUPS => tail.to_owned(),
        Some((head, tail)) if groups == IPV6_GROUPS => format!("{head}:{tail}"),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_gives_the_standard_prefix() {
        for (text, standard) in [
            ("10.0.0.0/8", "10.0.0.0/8"),
            ("010.0.0.0/08", "10.0.0.0/8"),
            ("192.000.002.007/24", "192.0.2.7/24"),
            ("00.01.090.100/32", "0.1.90.100/32"),
            ("::/0", "::/0"),
            ("2001:0db8::00/032", "2001:db8::/32"),
            ("::ffff:010.0.0.00/104", "::ffff:10.0.0.0/104"),
            ("1:2:3::5:6:7:8/128", "1:2:3:0:5:6:7:8/128"),
            ("1:2:3:4::5:6:7:8/128", "1:2:3:4:5:6:7:8/128"),
            ("::1:2:3:4:5:6:7:8/128", "1:2:3:4:5:6:7:8/128"),
            ("1:2:3::4:5:6:0.07.0.008/128", "1:2:3:4:5:6:7:8/128"),
        ] {
            assert_eq!(lenient_prefix(text), Some(standard.parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn other_mistakes_are_rejected() {
        for text in [
            "010.0.0.0",
            "0010.0.0.0/8",
            "+10.0.0.0/8",
            "0x1.0.0.0/8",
            "0é.0.0.0/8",
            "010.0.0/8",
            "010.0.0.0/008",
            "010.0.0.0/33",
            "1:2:3:4:5:6:7:8::/128",
            "1:2:3:4:::5:6:7:8/128",
            "1::2:3:4::5:6:7:8/128",
            "1:2:3:4::5:6:7:8:9/128",
        ] {
            assert_eq!(lenient_prefix(text), None, "{text}");
        }
    }
}
