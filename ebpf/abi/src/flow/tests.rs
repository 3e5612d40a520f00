//! Tests the states of a flow, and the choice of the entry to replace.

use super::*;

const KEY: FlowKey = FlowKey::from_hash(0x1234_5678_9abc_def0);

/// Applies outgoing packets, each given by its second and its own state.
fn sent(packets: &[(u64, u64)]) -> FlowEntry {
    packets
        .iter()
        .fold(FlowEntry(0), |entry, (now, state)| entry.after(FlowEntry::new(KEY, 53, *now, *state)))
}

#[test]
fn outgoing_packets_advance_the_state() {
    for (packets, state) in [
        (&[(7, SENT), (7, SENT)][..], SENT),
        (&[(7, SENT), (8, SENT)], CONVERSING),
        (&[(7, SENT), (100, SENT)], SENT),
        (&[(7, SENT), (8, SENT), (9, REJECTED)], CONVERSING),
        (&[(7, REJECTED), (7, SENT)], SENT),
        (&[(7, ACKNOWLEDGED), (8, ACKNOWLEDGED)], ACKNOWLEDGED),
        (&[(7, ACKNOWLEDGED), (7, REJECTED)], REJECTED),
        (&[(7, ACKNOWLEDGED), (7, CONNECTED), (7, REJECTED)], CLOSING),
        (&[(7, CONNECTED), (7, CLOSING), (7, CONNECTED)], CLOSING),
        (&[(7, CLOSING), (8, ACKNOWLEDGED), (8, CONNECTED)], CONNECTED),
    ] {
        assert_eq!(sent(packets).state(), state, "{packets:?}");
    }
}

#[test]
fn a_refusal_outlasts_answers_and_floods_but_not_a_new_flow() {
    let refused = FlowEntry::refused(KEY);
    assert!(!refused.wants(0, 0));
    let after = |state| refused.after(FlowEntry::new(KEY, 53, 100_000, state));
    for state in [CONNECTED, CLOSING, REJECTED, FORWARDED] {
        assert_eq!(after(state), refused, "{state}");
    }
    for state in [SENT, ACKNOWLEDGED] {
        assert_eq!(after(state).state(), state);
    }

    let answer = FlowEntry::new(KEY, 80, 100_000, ACKNOWLEDGED);
    let connection = FlowEntry::new(KEY, 443, 100_000, CONNECTED);
    assert!(answer.retention(answer) < refused.retention(answer));
    assert!(refused.retention(answer) < connection.retention(answer));
}

#[test]
fn an_incoming_segment_gets_a_long_lifetime_only_after_a_handshake() {
    for (packets, is_long_lived) in [
        (&[(7, CONNECTED)][..], false),
        (&[(7, CONNECTED), (8, CONNECTED), (9, CONNECTED)], false),
        (&[(7, REJECTED), (9, CONNECTED)], false),
        (&[(7, SENT), (100, CONNECTED)], false),
        (&[(7, SENT), (7, CONNECTED), (9, CONNECTED)], true),
        (&[(7, SENT), (8, SENT), (9, CONNECTED)], true),
        (&[(7, ACKNOWLEDGED), (9, CONNECTED)], true),
        (&[(7, CONNECTED), (8, SENT), (9, CONNECTED)], true),
    ] {
        let entries = packets.iter().map(|(now, state)| FlowEntry::new(KEY, 53, *now, *state));
        let entry = entries.fold(FlowEntry(0), FlowEntry::after_incoming);
        assert!(entry.wants(0, entry.time() + 100), "{packets:?}");
        assert_eq!(entry.wants(0, entry.time() + 300), is_long_lived, "{packets:?}");
    }
}

#[test]
fn a_syn_ack_makes_the_rest_of_the_handshake_wanted_but_not_another_syn() {
    let entry = sent(&[(7, ACKNOWLEDGED)]);
    assert!(entry.wants(0, 7) && !entry.wants(flow_request::SYN, 7));
    assert!(!sent(&[(7, REJECTED)]).wants(0, 7) && !FlowEntry(0).wants(0, 0));
}

#[test]
fn a_requested_stream_stays_wanted_while_it_lasts() {
    let mut entry = sent(&[(7, SENT)]);
    assert_eq!(entry.renewed(9), None);
    for now in (10..300).step_by(20) {
        assert!(entry.wants(0, now));
        entry = entry.renewed(now).unwrap_or(entry);
    }
    assert!(entry.state() == SENT && !entry.wants(0, 330));
    assert!(entry.wants(0, 300) && entry.is_ignored(300));
    assert!(!entry.after(sent(&[(300, SENT)])).is_ignored(300));
}

#[test]
fn entries_expire_even_when_the_clock_wraps() {
    for start in [7, TIME_MASK - 3] {
        let (request, connection) = (sent(&[(start, SENT)]), sent(&[(start, CONNECTED)]));
        assert!(request.wants(0, start - 1) && request.wants(0, start + 25));
        assert!(!request.wants(0, start + 35));
        assert!(connection.wants(0, start + 7_500) && !connection.wants(0, start + 9_000));
    }
}

#[test]
fn the_answer_to_a_flood_replaces_an_earlier_one_before_any_other_flow() {
    let answer = FlowEntry::new(KEY, 53, 8_000, SENT);
    let retention = |port, time, state| FlowEntry::new(KEY, port, time, state).retention(answer);
    let order = [
        retention(53, 7, SENT),
        retention(80, 8_000, REJECTED),
        retention(53, 7_990, SENT),
        retention(80, 8_000, ACKNOWLEDGED),
        retention(40_000, 7_980, SENT),
        retention(22, 7, CONNECTED),
        retention(53, 8_000, CONVERSING),
    ];
    assert!(order.is_sorted_by(|lower, higher| lower < higher), "{order:?}");
    assert!(order[1] < REJECTION_REPLACES && REJECTION_REPLACES <= order[2]);
}

#[test]
fn a_sample_gets_the_reaction_that_followed_it() {
    let flow = SampledFlow::from_word(SampledFlow::new(KEY, 7, false, false).to_word()).unwrap();
    for (packets, reaction) in [
        (&[][..], Reaction::Unanswered),
        (&[(TIME_MASK - 100, SENT)], Reaction::Unanswered),
        (&[(7, REJECTED)], Reaction::Rejected),
        (&[(8, ACKNOWLEDGED)], Reaction::Answered),
        (&[(7, ACKNOWLEDGED), (7, CONNECTED)], Reaction::Accepted),
    ] {
        assert_eq!(flow.reaction(&[1, 2, sent(packets).0, 0, 0, 0, 0, 0], 0), Some(reaction), "{packets:?}");
    }
}

#[test]
fn a_forwarded_flow_has_no_reaction_until_an_answer_passes() {
    let (flow, forwarded) = (SampledFlow::new(KEY, 7, false, false), sent(&[(7, FORWARDED)]));
    assert_eq!(flow.reaction(&[forwarded.0; FLOW_WAYS], 0), None);
    assert!(forwarded.wants(flow_request::OR_FORWARDED, 7) && !forwarded.wants(0, 7));
    for answer in [REJECTED, ACKNOWLEDGED, SENT, CONNECTED] {
        assert_eq!(sent(&[(7, FORWARDED), (7, answer), (8, FORWARDED)]).state(), answer);
    }
}

#[test]
fn a_connection_cannot_close_the_entry_that_it_shares_with_another() {
    let packet = |port, state| FlowEntry::new(FlowKey::from_hash(1 << 40), port, 100, state);
    let state_after = |packets: &[(u16, u64)]| {
        let entries = packets.iter().map(|(port, state)| packet(*port, *state));
        entries.reduce(FlowEntry::after).map(FlowEntry::state)
    };
    assert_eq!(state_after(&[(1, CONNECTED), (1, CLOSING)]), Some(CLOSING));
    assert_eq!(state_after(&[(1, CONNECTED), (1, CLOSING), (2, CONNECTED)]), Some(CONNECTED));
    for (port, state) in [(1, CLOSING), (2, CLOSING), (2, REJECTED), (3, SENT)] {
        assert_eq!(state_after(&[(1, CONNECTED), (2, CONNECTED), (port, state)]), Some(CONNECTED));
    }
}
