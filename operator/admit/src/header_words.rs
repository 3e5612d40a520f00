//! Translates `tcpWindow` and `ipId` into payload entries, which agents of every release can enforce.

use sluice_crds::MAX_PAYLOADS;
use sluice_plan::protocol::TCP;
use sluice_policy::{Match, PayloadMatch};

use crate::error::Validator;

const IPV4: u16 = 0x0800;

/// Adds the entries, and narrows the match to the packets that have these fields.
pub(crate) fn add(
    matches: &mut Match,
    tcp_window: Option<u16>,
    ip_id: Option<u16>,
    path: &str,
    validator: &mut Validator,
) {
    let written = matches.payload.len();
    if let Some(window) = tcp_window {
        let message = "only TCP has a window: add TCP to protocols, or remove tcpWindow";
        validator.require(narrow(&mut matches.protocols, TCP), &format!("{path}.tcpWindow"), message);
        matches.payload.push(PayloadMatch::tcp_window(window));
    }
    if let Some(id) = ip_id {
        let message = "only IPv4 has an identification field: add IPv4 to etherTypes, or remove ipId";
        validator.require(narrow(&mut matches.ether_types, IPV4), &format!("{path}.ipId"), message);
        matches.payload.push(PayloadMatch::ip_id(id));
    }
    if written <= MAX_PAYLOADS && matches.payload.len() > MAX_PAYLOADS {
        let message = format!(
            "tcpWindow and ipId count as payload entries, and a rule can have {MAX_PAYLOADS}: remove an entry"
        );
        validator.reject(format!("{path}.payload"), message);
    }
}

/// Reduces an "any of" list to one value. Returns false if the list excludes that value.
fn narrow<T: PartialEq>(list: &mut Vec<T>, value: T) -> bool {
    let is_allowed = list.is_empty() || list.contains(&value);
    *list = vec![value];
    is_allowed
}

#[cfg(test)]
mod tests {
    use sluice_policy::{Layer, ObjectRef};

    use super::*;

    fn added(mut matches: Match, tcp_window: Option<u16>, ip_id: Option<u16>) -> Result<Match, String> {
        let mut validator = Validator::new(ObjectRef::default());
        add(&mut matches, tcp_window, ip_id, "match", &mut validator);
        validator.finish(matches).map_err(|errors| format!("{}: {}", errors[0].path, errors[0].message))
    }

    #[test]
    fn each_field_matches_only_packets_that_have_it() {
        let both = Match { protocols: vec![6, 17], ..Match::default() };
        let found = added(both, Some(1024), Some(54321)).unwrap();
        assert_eq!((found.protocols, found.ether_types), (vec![6], vec![0x0800]));
        let entries: Vec<_> =
            found.payload.into_iter().map(|one| (one.from, one.offset, one.value)).collect();
        assert_eq!(entries, [(Layer::L4, 14, vec![4, 0]), (Layer::L3, 4, vec![0xd4, 0x31])]);
    }

    #[test]
    fn contradictions_and_too_many_entries_are_rejected() {
        let udp = Match { protocols: vec![17], ..Match::default() };
        assert!(added(udp, Some(1), None).unwrap_err().starts_with("match.tcpWindow: only TCP"));
        let ipv6 = Match { ether_types: vec![0x86dd], ..Match::default() };
        assert!(added(ipv6, None, Some(1)).unwrap_err().starts_with("match.ipId: only IPv4"));
        let full = Match { payload: vec![PayloadMatch::ip_id(0); MAX_PAYLOADS], ..Match::default() };
        assert!(added(full, Some(1), None).unwrap_err().starts_with("match.payload: tcpWindow and ipId"));
    }
}
