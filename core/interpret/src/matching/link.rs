//! Ethernet addresses and types.

use sluice_policy::MacMatch;

pub fn is_mac(wanted: &[MacMatch], actual: Option<[u8; 6]>) -> bool {
    let fits = |wanted: &MacMatch, actual: [u8; 6]| {
        let mut octets = actual.into_iter().zip(wanted.mask).zip(wanted.address);
        octets.all(|((actual, mask), address)| actual & mask == address)
    };
    actual.is_some_and(|actual| wanted.iter().any(|wanted| fits(wanted, actual)))
}

pub fn is_type(wanted: &[u16], actual: Option<u16>) -> bool {
    actual.is_some_and(|actual| wanted.contains(&actual))
}
