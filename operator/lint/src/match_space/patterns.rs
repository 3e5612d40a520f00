//! Models the `dns`, `p0f`, `pcap` and `queues` fields.
//!
//! Each name pattern, signature and expression becomes an arbitrary number. One rule therefore covers another only if it lists
//! everything that the other lists. Different numbers can still stand for the same packet.

use sluice_policy::pattern::DnsMatch;
use sluice_policy::{Patterns, TcpFlags};

use super::{Case, Product, TCP, field, flags, token};
use crate::ranges::Ranges;

const UDP: u128 = 17;
/// A signature matches only SYN without FIN, RST or ACK.
const SYN_ONLY: TcpFlags = TcpFlags { set: 0x02, unset: 0x15 };
/// Both DNS fields have this value in a message without a readable question.
const UNREADABLE: u128 = u128::MAX - 1;
/// No `dns` match includes `u128::MAX`, so no combination of them covers a rule without one.
const LAST_READABLE: u128 = UNREADABLE - 1;

pub fn narrow(product: &mut Product, patterns: &Patterns, case: Case) {
    let Patterns { dns, p0f, pcap, queues, connection } = patterns;
    if pcap.is_some() || !queues.is_empty() || connection.is_some() {
        let expression = pcap.as_ref().map(|pcap| &pcap.expression);
        product.narrow(field::PCAP, &Ranges::numbers([token(&(expression, queues, connection))]));
    }
    if let Some(dns) = dns {
        product.narrow(field::PROTOCOL, &Ranges::numbers([UDP]));
        if !case.is_later() {
            narrow_to_dns(product, dns);
        }
    }
    if !p0f.is_empty() {
        product.narrow(field::PROTOCOL, &Ranges::numbers([TCP]));
        if !case.is_later() {
            product.narrow(field::TCP_FLAGS, &flags(&SYN_ONLY));
            product.narrow(field::P0F, &Ranges::numbers(p0f.iter().map(token)));
        }
    }
}

fn narrow_to_dns(product: &mut Product, dns: &DnsMatch) {
    let DnsMatch { names, types, ignore_case, malformed } = dns;
    // A name that ignores case also covers its exact spelling.
    let spellings: &[bool] = if *ignore_case { &[false, true] } else { &[false] };
    let names = names.iter().map(ToString::to_string);
    let names = names.flat_map(|name| spellings.iter().map(move |is_folded| token(&(&name, is_folded))));
    let types = types.iter().map(|number| u128::from(*number));
    let unreadable = Ranges::numbers(malformed.then_some(UNREADABLE));
    for (field, listed) in
        [(field::DNS_NAME, Ranges::numbers(names)), (field::DNS_TYPE, Ranges::numbers(types))]
    {
        let accepts_any = listed.is_empty() && !dns.is_only_malformed();
        let readable = if accepts_any { Ranges::one(0, LAST_READABLE) } else { listed };
        product.narrow(field, &readable.or(&unreadable));
    }
}
