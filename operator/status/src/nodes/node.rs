//! The last reported state of one node.

use std::collections::{BTreeMap, BTreeSet};

use sluice_plan::{Epoch, Hash};
use sluice_proto::v1::{self, CounterSample, NodeFacts, Report, VerdictStage};

use crate::nodes::counters::{Counters, Sums, Total, since};
use crate::nodes::policy_results::PolicyResults;

/// Without a word for this long a node is unreachable; a reconnect takes less.
pub const UNREACHABLE_MS: i64 = 5_000;
/// So long a node may take to come back to operators of which none was there for it: the longest wait of an agent between two
/// attempts is 30 s.
pub const RECONNECT_MS: i64 = 30_000 + UNREACHABLE_MS;
/// Without a report for this long nothing is counted any more: an agent sends none when nothing has changed.
pub(crate) const RATE_MS: i64 = 3_000;
/// A node that joins a running fleet counts once it confirmed its first plan, or after this long.
pub const JOINING_MS: i64 = 60_000;
/// Drift of longer ago was told to whoever decided then.
const RECENT_MS: i64 = 60_000;

#[derive(Clone, Debug, Default)]
pub struct NodeState {
    pub connected: bool,
    /// Greeted since this operator began to listen.
    pub greeted: bool,
    /// And said what it enforces.
    pub reported: bool,
    /// By uid, policies on their way that its silence is held against; none before that was judged.
    pub cut_off_by: Option<BTreeSet<String>>,
    /// Why it is not served: it enforces what this operator's store never agreed on.
    pub ahead: Option<String>,
    /// Of the boot that its agent spoke in last.
    pub boot_id: String,
    /// Unix milliseconds.
    pub joined: i64,
    pub last_seen: i64,
    /// Without a connection it is silent after this.
    pub reconnect_deadline: i64,
    pub last_report: i64,
    pub version: String,
    /// Encodings of plans that its agent reads.
    pub plan_schemas: Vec<u32>,
    /// `None` of an agent that does not say.
    pub capabilities: Option<v1::Capabilities>,
    pub facts: NodeFacts,
    pub epoch: Option<Epoch>,
    /// Hash of the plan that the kernel holds, and how far it came.
    pub plan: Option<(Hash, VerdictStage)>,
    /// What came into force since then the node may yet take back by itself. Unix milliseconds.
    pub unconfirmed_since: Option<i64>,
    /// What the largest of its programs takes.
    pub program: Option<v1::ProgramSize>,
    /// Of the newest plan that was refused.
    pub rejected: Option<(Hash, String, String)>,
    /// Address sets, by name.
    pub sets: BTreeMap<String, SetOnNode>,
    pub policies: PolicyResults,
    pub counters: Counters,
    pub stats: BTreeMap<String, u64>,
    /// That met any policy, over the last report's interval.
    pub packets_per_second: f64,
    /// To virtual addresses, and those of them that reached no backend; over the same interval.
    pub balanced_per_second: f64,
    pub failed_per_second: f64,
    /// By policy uid and backend address.
    pub backends: BackendReports,
    /// What others did on the node, by what it was.
    pub drift: BTreeMap<String, DriftOnNode>,
}

type BackendReports = BTreeMap<(String, String), v1::BackendHealth>;

/// Something that was found otherwise than the agent had left it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriftOnNode {
    /// Since this operator heard of the node.
    pub times: u64,
    /// The last time: where, and whether all was as it was again.
    pub place: String,
    pub repaired: bool,
    pub(crate) at: i64,
    /// As the agent counts.
    pub(crate) counted: u64,
}

/// An address set in a node's kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetOnNode {
    /// Hash of what was read back.
    pub programmed: Option<Hash>,
    pub kernel_bytes: u64,
    /// Of the newest contents that were refused: hash, reason and detail.
    pub rejected: Option<(Hash, String, String)>,
}

impl NodeState {
    /// Without a connection, and for longer than coming back takes.
    pub fn is_unreachable(&self, now: i64) -> bool {
        !self.connected && now > self.reconnect_deadline
    }

    /// Records the results of its backend checks. Returns whether any changed.
    pub(crate) fn update_backends(&mut self, words: &[v1::BackendHealth]) -> bool {
        let healthy =
            |words: &BackendReports| words.iter().map(|(key, word)| (key.clone(), word.healthy)).collect();
        let before: Vec<_> = healthy(&self.backends);
        // It names all that it has judged: what was recalled and it does not repeat was never its own.
        self.backends.retain(|_, word| word.healthy || !word.detail.is_empty());
        let key = |word: &v1::BackendHealth| (word.policy_uid.clone(), word.address.clone());
        self.backends.extend(words.iter().map(|word| (key(word), word.clone())));
        before != healthy(&self.backends)
    }

    /// The first moments at which it is silent, its rates are over, and it counts although it never had a plan.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = i64> {
        let silent = (!self.connected).then_some(self.reconnect_deadline + 1);
        silent.into_iter().chain([self.last_report + RATE_MS + 1, self.joined + JOINING_MS])
    }

    /// Takes the counters of a report, before its statistics.
    pub(crate) fn count(&mut self, report: &Report, seconds: f64, sums: &mut Sums) {
        let key =
            |sample: &CounterSample| (sample.policy_uid.clone(), sample.name.clone(), sample.verdict.clone());
        let samples: BTreeMap<_, _> = report.counters.iter().map(|sample| (key(sample), sample)).collect();
        // A statistic that stands still is in the first report of a stream alone, and that names every counter that there is.
        let names_all = report.stats.iter().any(|(name, value)| self.stats.get(name) == Some(value));
        if names_all {
            let gone = self.counters.extract_if(.., |key, _| !samples.contains_key(key));
            gone.for_each(|(key, _)| sums.leave(&key));
        }
        // What is not reported has not changed.
        self.counters.values_mut().for_each(|total| total.packets_per_second = 0.0);
        for (key, sample) in samples {
            let (packets, bytes) = match self.counters.get(&key) {
                Some(before) => (since(before.packets, sample.packets), since(before.bytes, sample.bytes)),
                // Since when it counts its agent knows, if anybody does.
                None => {
                    sums.join(&key);
                    (sample.packets_delta, sample.bytes_delta)
                }
            };
            sums.add(&key, packets, bytes);
            let packets_per_second = packets as f64 / seconds;
            self.counters
                .insert(key, Total { packets: sample.packets, bytes: sample.bytes, packets_per_second });
        }
    }
}

impl DriftOnNode {
    /// An agent says on each stream what it counted before, and begins at 1 when it starts.
    pub(crate) fn take(&mut self, said: &v1::Drift, now: i64) {
        let age = i64::try_from(said.age_ms).unwrap_or(i64::MAX);
        let at = now.saturating_sub(age);
        let counted_on = said.count.checked_sub(self.counted).filter(|more| self.counted > 0 && *more > 0);
        // The moment is told within what a message takes on its way.
        let is_new = counted_on.is_some() || at > self.at + 500;
        if is_new && age <= RECENT_MS {
            self.times += counted_on.unwrap_or(1);
            (self.place, self.repaired, self.at) = (said.place.clone(), said.repaired, at);
        }
        self.counted = said.count;
    }
}

impl SetOnNode {
    pub(crate) fn take(&mut self, hash: Hash, verdict: &v1::ResourceVerdict) {
        match verdict.stage() {
            VerdictStage::Programmed => {
                *self =
                    SetOnNode { programmed: Some(hash), kernel_bytes: verdict.kernel_bytes, rejected: None };
            }
            VerdictStage::Rejected | VerdictStage::RolledBack => {
                self.rejected = Some((hash, verdict.reason.clone(), verdict.detail.clone()));
            }
            VerdictStage::Accepted | VerdictStage::Unspecified => {}
        }
    }
}
