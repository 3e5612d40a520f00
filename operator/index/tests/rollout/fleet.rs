//! A simulated fleet whose node states the test controls.

use std::time::Duration;

use sluice_index::Monotonic;
use sluice_index::rollout::{
    NodeObservation, NodePhase, PacketRates, Phase, Progress, RolloutCommand, RolloutContext, RolloutSummary,
};
use sluice_policy::{Gates, Rollout, Share, Step};

pub struct Fleet {
    pub policy: String,
    pub order: Option<RolloutCommand>,
    pub is_new: bool,
    pub awaits_other_rollout: bool,
    settings: Rollout,
    progress: Progress,
    now: i64,
    nodes: Vec<Node>,
}

struct Node {
    name: String,
    canary: bool,
    word: NodePhase,
    packets: Option<PacketRates>,
    ns_per_packet: Option<u32>,
}

/// Builds rollout settings from steps, each with its hold in seconds.
pub fn rollout(steps: &[(&str, u64)]) -> Rollout {
    let share = |text: &str| match text.strip_suffix('%') {
        Some(percent) => Share::Percent(percent.parse().expect("a number")),
        None => Share::Count(text.parse().expect("a number")),
    };
    let step = |(nodes, hold): &(&str, u64)| Step { nodes: share(nodes), hold: Duration::from_secs(*hold) };
    Rollout {
        canary: None,
        steps: steps.iter().map(step).collect(),
        gates: Gates::default(),
        max_unreachable: Share::Percent(1),
        auto_rollback: true,
        confirm_timeout: None,
    }
}

impl Fleet {
    pub fn new(nodes: usize, settings: Rollout) -> Fleet {
        let mut fleet = Fleet {
            policy: "uid".to_owned(),
            order: None,
            is_new: false,
            awaits_other_rollout: false,
            settings,
            progress: Progress::done(),
            now: 0,
            nodes: Vec::new(),
        };
        (0..nodes).for_each(|index| fleet.join(&format!("node-{index}")));
        fleet.begin();
        fleet
    }

    pub fn join(&mut self, name: &str) {
        self.nodes.push(Node {
            name: name.to_owned(),
            canary: false,
            word: NodePhase::Pending,
            packets: None,
            ns_per_packet: None,
        });
    }

    pub fn leave(&mut self, name: &str) {
        self.nodes.retain(|node| node.name != name);
    }

    pub fn canaries(&mut self, names: &[&str]) {
        self.settings.canary = Some(Default::default());
        self.nodes.iter_mut().for_each(|node| node.canary = names.contains(&node.name.as_str()));
    }

    pub fn begin(&mut self) {
        self.progress = self.going().begin(&self.seen(), Monotonic(0));
    }

    /// Continues the rollout with new settings.
    pub fn resume(&mut self, settings: Rollout, now: i64) {
        self.settings = settings;
        self.progress = self.going().resume(&self.progress, &self.seen(), Monotonic(now));
    }

    pub fn step(&mut self, now: i64) {
        let next = self.going().step(&self.progress, &self.seen(), Monotonic(now));
        if next.reach != self.progress.reach {
            self.nodes.iter_mut().for_each(|node| node.word = NodePhase::Pending);
        }
        (self.progress, self.now) = (next, now);
    }

    pub fn all_have_it(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.word = NodePhase::Programmed);
    }

    pub fn says(&mut self, name: &str, word: NodePhase) {
        let node = self.nodes.iter_mut().find(|node| node.name == name);
        node.expect("a node").word = word;
    }

    /// Sets the packet rates of the updated nodes to `version`, and those of the other nodes to `before`.
    pub fn count(&mut self, version: Option<PacketRates>, before: Option<PacketRates>) {
        let reached = self.reached();
        for node in &mut self.nodes {
            node.packets = if reached.contains(&node.name) { version } else { before };
        }
    }

    pub fn takes(&mut self, name: &str, ns_per_packet: u32) {
        let node = self.nodes.iter_mut().find(|node| node.name == name);
        node.expect("a node").ns_per_packet = Some(ns_per_packet);
    }

    pub fn phase(&self) -> Phase {
        self.progress.phase.clone()
    }

    pub fn updated(&self) -> usize {
        self.reached().len()
    }

    pub fn reached(&self) -> Vec<String> {
        let reaches = |node: &&Node| self.going().reaches(&self.progress, &node.name, node.canary);
        self.nodes.iter().filter(reaches).map(|node| node.name.clone()).collect()
    }

    pub fn wave_of(&self, node: &str) -> Option<(usize, usize)> {
        self.going().wave_of(&self.progress, &self.seen(), node)
    }

    pub fn standing(&self) -> RolloutSummary {
        self.going().summary(&self.progress, &self.seen(), Monotonic(self.now))
    }

    fn going(&self) -> RolloutContext<'_> {
        let Fleet { policy, order, is_new, awaits_other_rollout, settings, .. } = self;
        RolloutContext {
            rollout: settings,
            policy,
            is_new: *is_new,
            is_deletion: false,
            command: *order,
            awaits_other_rollout: *awaits_other_rollout,
        }
    }

    fn seen(&self) -> Vec<NodeObservation<'_>> {
        self.nodes
            .iter()
            .map(|Node { name, canary, word, packets, ns_per_packet }| NodeObservation {
                name,
                canary: *canary,
                state: word.clone(),
                packets: *packets,
                ns_per_packet: *ns_per_packet,
            })
            .collect()
    }
}
