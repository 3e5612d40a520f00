//! DNS queries and TCP SYNs for the `dns` and `p0f` matches.

use super::build::clients::dns_query_for;
use super::build::{Extension, Ipv4, Ipv6, patched, tag, tcp, udp_carrying};
use super::named::Corpus;

const DONT_FRAGMENT: u16 = 0x4000;
const MORE_FRAGMENTS: u16 = 0x2000;

/// Names that the test policies match, and their neighbours.
pub const NAMES: [&str; 8] = [
    "a.www.example.uk",
    "Random12.WWW.example.UK",
    "www.example.uk",
    "a.b.www.example.uk",
    "a.www.example.uk.evil",
    "one.test",
    "three.test",
    "1.0.0.8.b.d.0.1.0.0.2.ip6.arpa",
];

/// The options of Linux, of Windows, and none.
pub const SYN_OPTIONS: [&[u8]; 3] = [
    &[2, 4, 5, 0xb4, 4, 2, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0, 1, 3, 3, 10],
    &[2, 4, 5, 0xb4, 1, 3, 3, 8, 1, 1, 4, 2],
    &[],
];

/// Returns a SYN whose window is 20 times the MSS.
pub fn syn(source: u16, destination: u16, options: &[u8]) -> Vec<u8> {
    let header = patched(tcp(source, destination, 0x02)[..20].to_vec(), 4, &[0, 0, 0, 7, 0, 0, 0, 0]);
    let header = patched(header, 12, &[(5 + options.len() as u8 / 4) << 4, 0x02]);
    [&patched(header, 14, &[0x72, 0x10, 0, 0, 0, 0])[..], options].concat()
}

pub(super) fn add(corpus: &mut Corpus) {
    let query = |name: &str, qtype| udp_carrying(40_000, 53, &dns_query_for(7, name, qtype));
    for name in NAMES {
        corpus.add(format!("DNS query for {name}"), Ipv4::default().frame(17, &query(name, 1)));
    }
    corpus.add("DNS query of type ANY", Ipv4::default().frame(17, &query(NAMES[2], 255)));
    corpus.add(
        "DNS query with a compressed name",
        Ipv4::default().frame(17, &patched(query(NAMES[0], 1), 20, &[0xc0])),
    );
    let linux = syn(40_000, 80, SYN_OPTIONS[0]);
    for (what, protocol, payload) in [("DNS query", 17, query(NAMES[0], 1)), ("SYN of Linux", 6, linux)] {
        let v4 = |fragment, options| Ipv4 { fragment, options, ..Ipv4::default() }.frame(protocol, &payload);
        corpus.add(format!("{what} with DF"), v4(DONT_FRAGMENT, vec![]));
        corpus.add(format!("{what} in a VLAN"), tag(0x8100, 10, &v4(DONT_FRAGMENT, vec![])));
        corpus.add(format!("{what} behind IP options"), v4(DONT_FRAGMENT, vec![1; 4]));
        corpus.add(format!("{what} in a first fragment"), v4(MORE_FRAGMENTS, vec![]));
        corpus.add(format!("{what} in a later fragment"), v4(3, vec![]));
        corpus.add(format!("{what} over IPv6"), Ipv6::default().frame(protocol, &payload));
        corpus.add(
            format!("{what} behind an extension header"),
            Ipv6::behind(vec![Extension::short(60)]).frame(protocol, &payload),
        );
    }
    for (what, options) in [("SYN of Windows", SYN_OPTIONS[1]), ("SYN without options", SYN_OPTIONS[2])] {
        corpus.add(
            what,
            Ipv4 { fragment: DONT_FRAGMENT, ..Ipv4::default() }.frame(6, &syn(40_000, 80, options)),
        );
    }
}
