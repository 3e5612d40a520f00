//! Runs the same real conversations through generated stateful policies, once in Sluice and once in nftables.

mod conversation;
mod network;
mod policy;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::mpsc;

use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::world::{self, command, stay_on_one_cpu};
use conversation::{Conversation, Outcome};
use network::{NODE, Network};
use policy::Policy;

const CONVERSATIONS_PER_POLICY: u16 = 40;
/// Each conversation has its own client port, so that it meets no state of an earlier one.
const FIRST_CLIENT_PORT: u16 = 10_000;

#[derive(Clone, Copy)]
enum Firewall {
    Sluice,
    Nftables,
}

#[test]
fn generated_policies_agree_with_nftables() {
    compare(0..40);
}

mod slow {
    #[test]
    fn a_thousand_generated_policies_agree_with_nftables() {
        super::compare(0..1_000);
    }
}

fn compare(seeds: Range<u16>) {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let expected = outcomes(Firewall::Nftables, seeds.clone());
    let actual = outcomes(Firewall::Sluice, seeds.clone());
    for (seed, (expected, actual)) in seeds.zip(expected.iter().zip(&actual)) {
        let (policy, conversations) = generate(seed);
        for (conversation, (expected, actual)) in conversations.iter().zip(expected.iter().zip(actual)) {
            assert_eq!(actual, expected, "seed {seed}: {conversation:?}\n{}", policy.ruleset());
        }
    }
    let kinds: BTreeSet<Outcome> = expected.into_iter().flatten().collect();
    assert_eq!(
        Vec::from_iter(kinds),
        [Outcome::Lost, Outcome::Unanswered, Outcome::Refused, Outcome::Answered]
    );
}

fn generate(seed: u16) -> (Policy, Vec<Conversation>) {
    let mut random = StdRng::seed_from_u64(seed.into());
    let policy = Policy::random(&mut random);
    let first_port = FIRST_CLIENT_PORT + seed * CONVERSATIONS_PER_POLICY;
    let client_ports = first_port..first_port + CONVERSATIONS_PER_POLICY;
    (policy, client_ports.map(|port| Conversation::random(&mut random, port)).collect())
}

/// Returns the outcomes of each seed's conversations.
fn outcomes(firewall: Firewall, seeds: Range<u16>) -> Vec<Vec<Outcome>> {
    let (sender, results) = mpsc::channel();
    world::run(move |world| {
        let network = Network::new(world);
        let mut datapath = world.open();
        datapath.set_node_addresses(NODE.map(|address| address.parse().unwrap()).into()).unwrap();
        // On one CPU, packets keep their order, which `Network::settle` relies on.
        stay_on_one_cpu();
        for seed in seeds {
            let (policy, conversations) = generate(seed);
            match firewall {
                Firewall::Sluice => _ = datapath.apply(&policy.plan(), &network.uplink).unwrap(),
                Firewall::Nftables => command("nft", &[&policy.ruleset()]),
            }
            sender.send(conversation::run(&network, &conversations)).unwrap();
        }
    });
    results.into_iter().collect()
}
