//! Tests that the kernel program and the interpreter agree on every packet.
//!
//! The comparison covers the verdict, the stage, the source of the decision, the audit records and every counter.

mod fast_path;
mod lint;
mod mutations;
mod open_ports;
mod reachability;

use rand::SeedableRng;
use rand::rngs::StdRng;
use sluice_e2e::oracle::{
    AppliedPlans, Mismatch, Node, Tally, compare, compare_split, fuzz, hand_made, hand_made_among_many,
    one_of_each, random_node,
};
use sluice_e2e::packets::corpus;
use sluice_plan::Exception;
use sluice_policy::{Action, Filter, Hook};

/// The number of packets that this test sends through random policies. `make fuzz` sends more.
const RANDOM: u64 = 27_000;
const PER_ROUND: usize = 600;
const SEED: u64 = 20_260_101;

#[test]
fn kernel_and_interpreter_agree_on_hand_made_cases() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let packets = corpus();
    let mut tally = Tally::default();
    for (name, node) in hand_made().expect("the policies compile") {
        match compare(&node, &node.plan, &packets) {
            Ok(agreed) => tally.add(&agreed),
            Err(error) => panic!("policies {name:?}: {error:#}"),
        }
    }
    println!("{} packets: {tally:?}", packets.len());
    assert!(packets.len() >= 200, "{} packets", packets.len());
    assert_covers_every_stage(&tally);
}

/// A node with the hand-made filter at `hook`.
fn node_at(hook: Hook) -> anyhow::Result<Node> {
    let filters = one_of_each()?.world.filters;
    let filters = filters.into_iter().map(|filter| Filter { hook, ..filter });
    Node::new(filters.collect(), Vec::new())
}

#[test]
fn the_failsafe_agrees_at_every_hook() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let packets = corpus();
    for hook in [Hook::Xdp, Hook::TcIngress, Hook::TcEgress] {
        let node = node_at(hook).expect("the policies compile");
        let tally =
            compare(&node, &node.plan, &packets).unwrap_or_else(|error| panic!("{hook:?}: {error:#}"));
        assert!(tally.failsafe >= 40, "{hook:?}: {tally:?}");
    }
}

#[test]
fn disabled_failsafe_exceptions_agree() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let packets = corpus();
    let passed = |disabled: &[Exception]| {
        let mut node = node_at(Hook::Xdp).expect("the policies compile");
        node.disable(disabled);
        let tally = compare(&node, &node.plan, &packets);
        tally.unwrap_or_else(|error| panic!("without {disabled:?}: {error:#}")).failsafe
    };
    let with_all = passed(&[]);
    for exception in Exception::ALL {
        assert!(passed(&[exception]) < with_all, "no packet of the corpus needs {exception:?}");
    }
}

const RANDOM_PLANS: u64 = 40;

/// The agent's self-test normally requires that ARP passes, and its read-back must find the switches again.
#[test]
fn an_agent_accepts_a_plan_without_failsafe_exceptions() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let filters = one_of_each().expect("the policies compile").world.filters.into_iter();
    let closed =
        filters.map(|filter| Filter { rules: Vec::new().into(), default_action: Action::Drop, ..filter });
    let mut node = Node::new(closed.collect(), Vec::new()).expect("the policies compile");
    node.plan.failsafe.disabled = Exception::ALL.into();
    AppliedPlans::open().expect("the datapath opens").put(&node).expect("the plan is accepted");
}

#[test]
fn kernel_and_interpreter_agree_on_random_cases() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    match fuzz(SEED, 0, RANDOM, PER_ROUND) {
        Ok(tally) => {
            println!("{tally:?}");
            assert!(tally.verdicts >= 20_000, "{} verdicts", tally.verdicts);
            assert_covers_every_stage(&tally);
        }
        Err(error) => panic!("{error:#}"),
    }
}

/// Agreement proves nothing about a stage that no packet reaches.
fn assert_covers_every_stage(tally: &Tally) {
    for (what, count) in [
        ("drops", tally.drops),
        ("transmits", tally.transmits),
        ("audited", tally.audited),
        ("malformed", tally.malformed),
        ("failsafe", tally.failsafe),
        ("by rule", tally.by_rule),
        ("by default", tally.by_default),
        ("by the malformed setting", tally.by_malformed),
        ("by a balancer", tally.by_balancer),
        ("live runs", tally.live),
    ] {
        assert!(count >= 40, "{what}: only {count} of {}", tally.verdicts);
    }
}

#[test]
fn a_mismatch_report_has_the_data_to_reproduce_it() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let node = hand_made().expect("the policies compile").swap_remove(1).1;
    let other = hand_made().expect("the policies compile").swap_remove(2).1;
    let error = compare(&node, &other.plan, &corpus())
        .expect_err("the kernel and the interpreter have different policies");
    let text = error.downcast::<Mismatch>().expect("a mismatch").to_string();
    for part in ["frame: ", "kernel: ", "interpreter: ", "filter: {\"object\":"] {
        assert!(text.contains(part), "{part:?} is missing in {text}");
    }
}

mod slow {
    use super::*;

    /// Some drivers put few or none of the headers in the first buffer, as mlx5 does at a jumbo MTU.
    #[test]
    fn verdicts_do_not_depend_on_how_a_frame_is_split() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let packets = corpus();
        // Within the Ethernet tags, the IP header, and the transport header of IPv4.
        let first_buffer_sizes = [14, 17, 30, 41];
        let mut tally = Tally::default();
        for (name, node) in hand_made().expect("the policies compile") {
            // Repeating a packet multiplies its rate, and then sources that share a kernel bucket limit each other.
            let limits_rates = node.plan.filters.tables.features & sluice_abi::Feature::Limits.bits() != 0;
            for sizes in first_buffer_sizes.chunks(if limits_rates { 1 } else { first_buffer_sizes.len() }) {
                match compare_split(&node, sizes, &packets) {
                    Ok(agreed) => tally.add(&agreed),
                    Err(error) => panic!("policies {name:?}, first buffers of {sizes:?} bytes: {error:#}"),
                }
            }
        }
        assert_covers_every_stage(&tally);
    }

    #[test]
    fn hand_made_policies_decide_the_same_among_a_thousand_rules() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let packets = corpus();
        let mut tally = Tally::default();
        for (name, node) in hand_made_among_many().expect("the policies compile") {
            match compare(&node, &node.plan, &packets) {
                Ok(agreed) => tally.add(&agreed),
                Err(error) => panic!("policies {name:?}: {error:#}"),
            }
        }
        println!("{} packets: {tally:?}", packets.len());
        assert!(tally.by_rule >= 1000 && tally.audited >= 40, "{tally:?}");
    }

    /// An agent validates a plan, self-tests its program and reads it back. None of these steps may reject a valid plan.
    #[test]
    fn every_plan_can_replace_another() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let made = hand_made().expect("the policies compile").into_iter();
        let among_many = hand_made_among_many().expect("the policies compile");
        let random = |seed| random_node(&mut StdRng::seed_from_u64(seed)).expect("the policies compile");
        let random = (0..RANDOM_PLANS).map(|seed| ("random", random(seed)));
        let (mut agent, mut refused) = (AppliedPlans::open().expect("the datapath opens"), Vec::new());
        for (number, (name, node)) in made.chain(among_many).chain(random).enumerate() {
            if let Err(error) = agent.put(&node) {
                refused.push(format!("{number}, {name}: {error:#}"));
            }
        }
        assert!(refused.is_empty(), "{}", refused.join("\n"));
    }
}
