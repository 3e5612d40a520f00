//! Compares the stateful rules with a simple model, on seeded sequences of packets, with and without the fast path.

pub mod armed;
mod bans;
mod floods;
mod limits;
mod model;
mod node;
mod overloads;
mod sequence;

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand::rngs::StdRng;
use sluice_datapath::test_run::XdpAction;

use crate::world;
use model::{Model, Reason};
use node::Node;
use sequence::Event;

const SEEDS: u64 = 12;

#[test]
fn stateful_rules_agree_with_the_model() {
    world::run(|world| {
        let (ingress, mut reasons) = (world.veth("eth0").ifindex, BTreeMap::new());
        for seed in 0..SEEDS {
            compare(seed, ingress).into_iter().for_each(|reason| *reasons.entry(reason).or_insert(0) += 1);
        }
        assert_eq!(Vec::from_iter(reasons.keys().copied()), Reason::ALL, "{reasons:?}");
    });
}

/// Returns the steps that the model has taken.
fn compare(seed: u64, ingress: u32) -> Vec<Reason> {
    let mut random = StdRng::seed_from_u64(seed);
    let policy = sequence::policy(&mut random);
    let mut nodes = [false, true].map(|without_fast_path| Node::load(&policy, without_fast_path, ingress));
    let mut model = Model::new(policy.clone(), nodes[0].now);
    for (position, event) in sequence::events(&mut random).into_iter().enumerate() {
        let (verdicts, expected): ([XdpAction; 2], _) = match event {
            Event::Wait(time) => {
                nodes.iter_mut().for_each(|node| node.wait(time));
                model.wait(time);
                continue;
            }
            Event::Send(packet) => {
                nodes.iter().for_each(|node| node.send(packet));
                model.send(packet);
                continue;
            }
            Event::Receive(packet) => {
                (nodes.each_mut().map(|node| node.receive(packet)), model.receive(packet))
            }
            Event::Answer(syn) => (nodes.each_mut().map(|node| node.answer(syn)), model.answer(syn)),
        };
        let reason = model.reasons.last();
        assert_eq!(
            verdicts, [expected; 2],
            "seed {seed}, event {position}: {event:?}, {reason:?}, {policy:?}"
        );
    }
    assert_eq!(nodes[0].counters(), nodes[1].counters(), "seed {seed}");
    model.reasons
}
