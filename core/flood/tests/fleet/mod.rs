//! Tests nodes and leader together: the nodes choose the defences, the leader adds up, and the miner refines.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod approvals;
mod attacks;
mod senders;
mod world;

use serde_json::json;
use sluice_flood::detect::Reaction::{Accepted, Answered, Rejected, Unanswered, Unknown, Wanted};
use sluice_flood::detect::{Fate, Sample};
use sluice_flood::mitigation::MitigationPhase::{AwaitingApproval, Enforced, Observed};
use sluice_frames::floods::Flood;
use sluice_frames::patched;
use sluice_policy::Action;

use crate::detection::defences::imitation;
use crate::detection::world::Sampled;
use world::Fleet;

/// Three times the threshold.
const FLOOD: u64 = 60_000;
const NOTHING: [&str; 0] = [];

fn one_node() -> Fleet {
    Fleet::with_baseline(1, json!({}))
}

fn to_port(port: u16, sampled: Sampled) -> Sampled {
    Sampled { frame: patched(sampled.frame, 36, &port.to_be_bytes()), ..sampled }
}

#[test]
fn each_imitation_gets_its_defence_on_one_node_and_when_spread_over_eight() {
    for (position, reaction, vector, switch, within) in [
        (0, Answered, "syn-challenge", "synChallenge", 1_500),
        (0, Rejected, "syn-challenge", "synChallenge", 1_500),
        (1, Rejected, "out-of-state-tcp", "outOfStateTcp", 1_500),
        (1, Unanswered, "out-of-state-tcp", "outOfStateTcp", 1_500),
        (7, Unanswered, "unknown-udp", "unrequestedUdp", 3_000),
    ] {
        for nodes in [1, 8] {
            let mut fleet = Fleet::with_baseline(nodes, json!({}));
            fleet.run(within, FLOOD, imitation(position, reaction));
            assert_eq!(fleet.vectors(Enforced), [vector], "{nodes} nodes");
            assert_eq!(fleet.tested(imitation(position, reaction)), 1.0, "{vector} on {nodes} nodes");
            assert!(fleet.ledger.records().iter().all(|record| !record.is_on_nodes()));
        }
        let mut fleet = Fleet::with_baseline(1, json!({"defences": {switch: false}}));
        fleet.run(3_500, FLOOD, imitation(position, reaction));
        assert_eq!(fleet.tested(imitation(position, reaction)), 0.0, "{switch}");
        assert!(fleet.ledger.records()[0].summary().contains("spec.defences"));
    }
}

#[test]
fn a_thin_flood_needs_the_leader_only_until_the_nodes_have_armed() {
    for has_leader in [false, true] {
        let mut fleet = Fleet::with_baseline(8, json!({"holdDown": "2s"}));
        fleet.facts.has_leader = has_leader;
        fleet.run(12_000, 28_000, imitation(0, Answered));
        assert_eq!(fleet.tested(imitation(0, Answered)), f64::from(has_leader));
        assert_eq!(fleet.guards[0].settings().guard.lowered, []);
        assert_eq!(fleet.ledger.records().len(), usize::from(has_leader));
    }
}

#[test]
fn outside_the_mode_auto_the_nodes_propose_and_wait_for_an_approval() {
    for (mode, phase) in [("Observe", Observed), ("Approve", AwaitingApproval)] {
        for nodes in [1, 8] {
            let mut fleet = Fleet::with_baseline(nodes, json!({"mode": mode, "holdDown": "2s"}));
            fleet.run(15_000, FLOOD, imitation(0, Answered));
            assert_eq!(fleet.vectors(phase), ["syn-challenge"], "{nodes} nodes");
            assert_eq!(fleet.tested(imitation(0, Answered)), 0.0);
            let proposals =
                Vec::from_iter(fleet.ledger.records().iter().filter(|record| record.is_standby()));
            assert_eq!(proposals.len(), 1, "{nodes} nodes");
            let is_approved = fleet.ledger.decide(&proposals[0].name.clone(), true).is_ok();
            fleet.run(500, FLOOD, imitation(0, Answered));
            assert_eq!(
                (fleet.tested(imitation(0, Answered)) == 1.0, is_approved),
                (is_approved, mode == "Approve")
            );
            fleet.idle(7_000);
            assert!(fleet.ledger.records().iter().all(|record| !record.is_active()));
        }
    }
}

#[test]
fn packets_that_are_answered_or_lack_evidence_get_no_defence() {
    for (position, reaction) in [(7, Answered), (0, Accepted), (0, Unknown), (1, Unknown)] {
        let mut fleet = Fleet::with_baseline(2, json!({}));
        fleet.run(3_500, FLOOD, imitation(position, reaction));
        assert_eq!(fleet.vectors(Enforced), NOTHING, "{position}, {reaction:?}");
    }
}

#[test]
fn clients_alone_do_not_keep_a_challenge_alive() {
    let mut fleet = Fleet::with_baseline(1, json!({"holdDown": "2s"}));
    fleet.run(1_500, FLOOD, imitation(0, Answered));
    fleet.run(4_000, 40_000, imitation(0, Accepted));
    assert_eq!(fleet.vectors(Enforced), NOTHING);
}

#[test]
fn a_thin_flood_that_is_older_than_the_protection_gets_its_defence() {
    for (position, reaction) in [(0, Answered), (1, Rejected), (7, Rejected)] {
        let (mut fleet, flood) = (Fleet::new(4, json!({})), imitation(position, reaction));
        fleet.run(2_000, FLOOD, |number, server| to_port(81, flood(number, server)));
        assert_eq!(fleet.vectors(Enforced).len(), 1, "{position}");
    }
}

#[test]
fn junk_that_ramps_up_at_a_service_gets_its_defence() {
    let (mut fleet, junk) = (one_node(), imitation(7, Unanswered));
    (1..=100).for_each(|step| fleet.run(400, 400 * step, &junk));
    assert_eq!(fleet.tested(&junk), 1.0);
}

#[test]
fn the_vectors_of_one_flood_get_their_defences_although_each_is_below_the_threshold() {
    let (mut fleet, vectors) = (one_node(), [(0, Answered), (1, Rejected), (7, Unanswered)]);
    fleet.run(3_500, 54_000, |number, server| {
        let (position, reaction) = vectors[number as usize % 3];
        imitation(position, reaction)(number, server)
    });
    assert_eq!(fleet.vectors(Enforced), ["out-of-state-tcp", "syn-challenge", "unknown-udp"]);
}

#[test]
fn the_resets_of_forged_hosts_do_not_hide_a_thin_syn_flood() {
    let mut fleet = Fleet::with_baseline(7, json!({}));
    fleet.run(1_500, 2 * FLOOD, |number, server| match number % 2 {
        0 => imitation(0, Answered)(number, server),
        _ => Sampled::of(patched(imitation(1, Wanted)(number, server).frame, 47, &[4]), Wanted),
    });
    assert_eq!(fleet.vectors(Enforced), ["syn-challenge"]);
}

#[test]
fn a_flood_at_the_failsafe_gets_the_nodes_defence() {
    let mut fleet = one_node();
    fleet.run(300, FLOOD, |number, server| {
        let sampled = Sampled::of(Flood::Syn.frame(number, server), Rejected);
        Sampled { sample: Sample { fate: Fate::Failsafe, ..sampled.sample }, ..sampled }
    });
    assert_eq!(fleet.vectors(Enforced), ["syn-challenge"]);
}

#[test]
fn a_mined_signature_adds_to_the_challenge_and_drops_no_client() {
    let mut fleet = one_node();
    fleet.run(3_000, FLOOD, |number, server| Sampled::of(Flood::SynFromTool.frame(number, server), Answered));
    let [armed, mined] = fleet.ledger.records() else { panic!("{:#?}", fleet.ledger.records()) };
    assert!(armed.is_standby() && armed.is_active() && mined.is_on_nodes());
    assert!(mined.rules(&fleet.protection).iter().all(|rule| rule.action == Action::Challenge));
}

#[test]
fn a_flood_from_two_tools_has_one_record_for_each_vector() {
    let mut fleet = one_node();
    let careful = imitation(0, Answered);
    fleet.run(6_000, 3 * FLOOD, |number, server| match number % 7 {
        0 => careful(number, server),
        _ => Sampled::of(Flood::SynFromTool.frame(number, server), Answered),
    });
    assert_eq!(fleet.tested(&careful), 1.0);
    let records = fleet.ledger.records();
    assert_eq!(records.len(), 2, "{records:#?}");
    assert!(records.iter().all(|record| record.phase == Enforced));
}

#[test]
fn no_mined_rule_closes_a_quiet_port_during_junk_at_random_ports() {
    let junk = |number: u64, server| to_port((number >> 9) as u16, imitation(7, Unanswered)(number, server));
    for nodes in [1, 8] {
        let mut fleet = Fleet::with_baseline(nodes, json!({}));
        fleet.run(5_000, FLOOD, junk);
        assert!(fleet.tested(junk) > 0.99);
        assert_eq!(fleet.tested(|number, server| to_port(514, junk(number, server))), 0.0);
    }
}
