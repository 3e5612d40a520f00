use rustbgpd_wire::{BitmaskMatch, FlowSpecComponent};
use sluice_plan::FlowFragment;

use super::*;
use crate::Attributes;

fn path(communities: u32) -> Path {
    let attributes = Attributes { communities: (0..communities).collect(), ..Attributes::default() };
    Path { next_hop: [192, 0, 2, 2].into(), external_asn: Some(70_000), has_four_byte_asn: false, attributes }
}

fn encode(change: impl FnOnce(&mut FlowRule)) -> Result<FlowSpecRule, Unsent> {
    let mut rule = FlowRule { destination: "203.0.113.1/32".parse().unwrap(), ..FlowRule::default() };
    change(&mut rule);
    announce(&rule, &path(0)).map(|mut parts| parts.remove(0).0)
}

/// Evaluates the rule's only bitmask component as a router does.
fn matches(nlri: &FlowSpecRule, bits: u16) -> bool {
    let Some(FlowSpecComponent::TcpFlags(terms) | FlowSpecComponent::Fragment(terms)) =
        nlri.components.get(1)
    else {
        return true;
    };
    let holds = |term: &BitmaskMatch| {
        let common = bits & term.value;
        term.not_bit != if term.match_bit { common == term.value } else { common != 0 }
    };
    terms.chunk_by(|_, next| next.and_bit).any(|group| group.iter().all(holds))
}

#[test]
fn every_set_of_fragment_kinds_matches_exactly() {
    use FlowFragment::{First, Later, None};
    // From the lowest, the bits are DF, IsF, FF and LF.
    let packets = [(None, 0b0000), (None, 0b0001), (First, 0b0100), (Later, 0b0010), (Later, 0b1010)];
    for subset in 0..8 {
        let kinds =
            Vec::from_iter([None, First, Later].into_iter().filter(|&kind| subset >> kind as u8 & 1 == 1));
        let nlri = encode(|rule| rule.fragments = kinds.clone()).unwrap();
        for (kind, bits) in packets {
            assert_eq!(
                matches(&nlri, bits),
                kinds.is_empty() || kinds.contains(&kind),
                "{kinds:?}, {kind:?}"
            );
        }
    }
}

#[test]
fn every_combination_of_tcp_flags_matches_exactly() {
    for set in 0..=u8::MAX {
        for unset in (0..=u8::MAX).filter(|unset| set & unset == 0) {
            let nlri = encode(|rule| (rule.tcp_set, rule.tcp_unset) = (set, unset)).unwrap();
            for flags in 0..=u8::MAX {
                assert_eq!(matches(&nlri, flags.into()), flags & (set | unset) == set);
            }
        }
    }
}

#[test]
fn invalid_rules_are_rejected() {
    let check = |change: fn(&mut FlowRule), text: &str| {
        let message = encode(change).unwrap_err().to_string();
        assert!(message.contains(text), "{message}");
    };
    check(|rule| rule.source = "2001:db8::/32".parse().ok(), "different IP families");
    check(|rule| rule.source = "192.0.2.1/24".parse().ok(), "use 192.0.2.0/24");
    check(|rule| rule.destination = "2001:db8::1/64".parse().unwrap(), "use 2001:db8::/64");
    check(|rule| rule.source_ports = vec![(1, 1), (9, 8)], "source port range 9-8");
    check(|rule| rule.protocols = vec![(6, 256)], "within 0-255");
    check(|rule| rule.icmp_types = vec![(256, 256)], "within 0-255");
    check(|rule| rule.icmp_codes = vec![(256, 256)], "within 0-255");
    check(|rule| rule.dscp = vec![(0, 64)], "within 0-63");
    check(|rule| (rule.tcp_set, rule.tcp_unset) = (3, 6), "both set and clear");
    check(|rule| rule.lengths = vec![(300, 400); 20_000], "fewer");
}

#[test]
fn oversized_attributes_are_rejected() {
    for communities in [1_024, 20_000] {
        assert_eq!(announce(&FlowRule::default(), &path(communities)), Err(Unsent::TooManyCommunities));
    }
}

#[test]
fn long_lists_are_split_into_every_combination() {
    let ranges = [(1, 2), (4, 5), (7, 7), (9, 9)];
    let rule = |ports: &[_], lengths: &[_]| FlowRule {
        source_ports: ports.to_vec(),
        lengths: lengths.to_vec(),
        tcp_set: 2,
        ..FlowRule::default()
    };
    let (head, tail) = ranges.split_at(3);
    let expected = [rule(head, head), rule(head, tail), rule(tail, head), rule(tail, tail)];
    assert_eq!(rule(&ranges, &ranges).parts().unwrap(), expected);
    assert_eq!(rule(&[(1, 1); 20], &[(1, 1); 20]).parts().unwrap().len(), 16);
    assert_eq!(rule(&[(1, 1); 20], &[(1, 1); 21]).parts(), None);
}
