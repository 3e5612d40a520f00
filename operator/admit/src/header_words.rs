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
    // `payloads` has already rejected a list that is too long by itself.
    let was_within_limit = matches.payload.len() <= MAX_PAYLOADS;
    if let Some(window) = tcp_window {
        let message = "only TCP has a window: add TCP to protocols, or remove tcpWindow";
        validator.require(allows(&matches.protocols, TCP), &format!("{path}.tcpWindow"), message);
        matches.protocols = vec![TCP];
        matches.payload.push(PayloadMatch::tcp_window(window));
    }
    if let Some(id) = ip_id {
        let message = "only IPv4 has an identification field: add IPv4 to etherTypes, or remove ipId";
        validator.require(allows(&matches.ether_types, IPV4), &format!("{path}.ipId"), message);
        matches.ether_types = vec![IPV4];
        matches.payload.push(PayloadMatch::ip_id(id));
    }
    if was_within_limit && matches.payload.len() > MAX_PAYLOADS {
        let message = format!(
            "tcpWindow and ipId count as payload entries, and a rule can have {MAX_PAYLOADS}: remove an entry"
        );
        validator.reject(format!("{path}.payload"), message);
    }
}

/// Whether a list of a match accepts the value. An empty list accepts every value.
fn allows<T: PartialEq>(list: &[T], value: T) -> bool {
    list.is_empty() || list.contains(&value)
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
