//! Runs frames through rules that only count, in the interpreter and in the kernel.

use std::cell::RefCell;

use serde_json::Value;
use sluice_e2e::oracle::build::{HERE, admitted, filter, rule};
use sluice_e2e::oracle::{Node, compare};
use sluice_e2e::packets::Named;
use sluice_interpret::packet::Packet;
use sluice_interpret::{Stage, evaluate};
use sluice_policy::Action;

/// When it is dropped, it asserts that the kernel counts the same for all frames that it has seen.
pub struct Matcher {
    node: Node,
    frames: RefCell<Vec<Named>>,
}

impl Matcher {
    /// Takes `match` objects as users write them.
    pub fn new(matches: &[Value]) -> Matcher {
        let rules = matches
            .iter()
            .enumerate()
            .map(|(at, one)| rule(&at.to_string(), Action::Count, admitted(one.clone())));
        let node = Node::new(vec![filter("patterns", Action::Next, rules.collect())], Vec::new());
        Matcher { node: node.unwrap_or_else(|error| panic!("{error:#}")), frames: RefCell::default() }
    }

    /// Returns which rules match, or `None` if the frame does not reach the rules.
    pub fn matching(&self, frame: &[u8]) -> Option<Vec<bool>> {
        let outcome = evaluate(&self.node.world, HERE, frame);
        let mut frames = self.frames.borrow_mut();
        let name = format!("frame {}", frames.len());
        frames.push(Named { name, frame: frame.to_vec() });
        let mut matched = vec![false; self.node.world.filters[0].rules.len()];
        outcome.matched.iter().for_each(|one| matched[one.entry.name.parse::<usize>().unwrap()] = true);
        (outcome.stage != Stage::Failsafe && !Packet::parse(frame).evasive).then_some(matched)
    }
}

impl Drop for Matcher {
    fn drop(&mut self) {
        let is_skipped = sluice_testkit::skips_privileged();
        if !std::thread::panicking() && !is_skipped {
            compare(&self.node, &self.node.plan, self.frames.get_mut())
                .unwrap_or_else(|error| panic!("{error:#}"));
        }
    }
}
