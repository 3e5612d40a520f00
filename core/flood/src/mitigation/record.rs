//! The record of one mitigation. Its JSON is a stored format.

mod kind;
mod node_decisions;
mod stored_kind;

use std::collections::BTreeMap;
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_plan::{Hash, Load};
use sluice_policy::Protection;

use super::attack::{Attack, kind_names};
use crate::detect::{CapturedPacket, Finding, KnownFlood, Rate, RuleKind, Sources, Vector, hex_packets};
use crate::mine::{DEFAULT_MAX_PATTERNS, Pattern};
use crate::standby::{Breakdown, CONNECTIONS_VECTOR, REQUESTS_VECTOR};
pub use kind::{Escalation, Filtered, MinedRules, MitigationKind, NodeDefence, NodeLimit, Route};

/// A mitigation's name has at most 63 characters. The protection's name and the vector each get this many.
const NAME_PART_LENGTH: usize = 27;
/// The name ends with this many digits of the uid.
const NAME_SUFFIX_LENGTH: usize = 6;
const UID_LENGTH: usize = 32;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mitigation {
    pub name: String,
    /// Identifies its filter and counters on the nodes.
    pub uid: String,
    pub protection: String,
    pub protection_uid: String,
    pub target: IpNet,
    pub patterns: Vec<Pattern>,
    #[serde(flatten, with = "stored_kind")]
    pub kind: MitigationKind,
    /// Why a part of the flood is not dropped.
    pub message: Option<String>,
    /// The failsafe passes a notable part of the flood.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_overridden: bool,
    /// It has ended because its rules were wrong. The message says how that showed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lifted: bool,
    pub phase: MitigationPhase,
    pub is_approved: bool,
    /// Grows with every change of the phase or the rules.
    pub revision: i64,
    pub started: i64,
    pub ended: Option<i64>,
    /// When nodes remove the rules by themselves, unless the leader has renewed it.
    pub deadline: i64,
    pub peak: Rate,
    pub usual: Rate,
    pub dropped: u64,
    /// An estimate of the packets that passed only because the rules were not enforced.
    #[serde(default)]
    pub would_drop: u64,
    #[serde(with = "hex_packets")]
    pub evidence: Arc<[CapturedPacket]>,
    /// By position, why a pattern gets no FlowSpec rule. A new leader lacks the samples to find that out again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unsafe_upstream: BTreeMap<usize, String>,
    /// Why the flood has no escalation although it has exceeded a threshold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_announced: Option<String>,
    #[serde(default, skip_serializing_if = "Sources::is_empty")]
    pub sources: Sources,
    /// The last value of the approval annotation that has had its effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotation: Option<bool>,
    /// The traffic may be real clients. Only an approval limits it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_doubtful: bool,
    /// The heaviest sources that a node has last reported, and the share of each.
    #[serde(default, skip_serializing_if = "Breakdown::is_empty")]
    pub breakdown: Breakdown,
    /// A stored record may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attack: Option<Attack>,
    /// Set while it is enforced, and a user has paused some of its nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_pause: Option<NodePause>,
    /// The kinds and ports of its flood.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vectors: Vec<Vector>,
    /// The Service or load balancer at the target, as `KIND NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The flood passes although the rules are enforced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ineffective: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodePause {
    pub message: String,
    /// No node is left that drops the flood.
    pub is_total: bool,
}

/// Records, metrics and the admin API contain the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
pub enum MitigationPhase {
    AwaitingApproval,
    Enforced,
    Observed,
    Unmitigated,
    Rejected,
    Expired,
    Announced,
    Doubtful,
}

impl Mitigation {
    /// The ledger sets the phase and the deadline.
    pub(crate) fn new(protection: &Protection, finding: Finding, now: i64) -> Mitigation {
        let Finding { target, patterns, rate, usual, evidence, sole_witness, sources, .. } = finding;
        let sole_witness = if patterns.is_empty() { None } else { sole_witness };
        let identity = format!("{} {target} {now} {patterns:?}", protection.object.uid);
        let (name, uid) =
            name_and_uid(protection, patterns.first().map_or("flood", Pattern::vector), &identity);
        let began = now - finding.lasted_ms;
        Mitigation {
            attack: Some(Attack {
                id: name.clone(),
                target,
                began,
                last_seen: now,
                peak: rate,
                ..Attack::default()
            }),
            vectors: vectors_of(&evidence, &patterns),
            name,
            uid,
            protection: protection.object.name.clone(),
            protection_uid: protection.object.uid.clone(),
            target,
            patterns,
            kind: MitigationKind::Mined(MinedRules { sole_witness, load_failure: None }),
            message: finding.remainder,
            is_overridden: false,
            is_lifted: false,
            phase: MitigationPhase::Unmitigated,
            is_approved: false,
            revision: 0,
            started: now,
            ended: None,
            deadline: now,
            peak: rate,
            usual,
            dropped: 0,
            would_drop: 0,
            evidence: evidence.into(),
            unsafe_upstream: BTreeMap::new(),
            not_announced: None,
            sources,
            annotation: None,
            is_doubtful: finding.is_doubtful,
            breakdown: Breakdown::default(),
            node_pause: None,
            service: None,
            is_ineffective: false,
        }
    }

    /// Returns the record of a flood that has been dropped without a mitigation for `finding.lasted_ms`.
    pub(crate) fn of_filtered(
        protection: &Protection,
        finding: Finding,
        vectors: Vec<Vector>,
        by: Filtered,
        now: i64,
    ) -> Mitigation {
        let dropped = finding.rate.packets_per_second * finding.lasted_ms as f64 / 1e3;
        let record = Mitigation::new(protection, finding, now);
        let kind = vectors.first().map_or_else(|| "flood".to_owned(), |vector| vector.kind.to_string());
        let (name, uid) = name_and_uid(protection, &kind, &format!("{} filtered", record.uid));
        let attack = record.attack.clone().map(|attack| Attack { id: name.clone(), ..attack });
        Mitigation {
            name,
            uid,
            attack,
            vectors,
            kind: MitigationKind::Filtered(by),
            dropped: dropped as u64,
            ..record
        }
    }

    /// Returns a new record for this flood. The ledger sets its phase.
    pub(crate) fn escalated(
        &self,
        protection: &Protection,
        route: Route,
        hold_ms: i64,
        now: i64,
    ) -> Mitigation {
        let (name, uid) = name_and_uid(protection, route.vector(), &format!("{} {now} {route:?}", self.uid));
        let finding = Finding {
            target: self.target,
            rate: self.peak,
            usual: self.usual,
            evidence: self.evidence.to_vec(),
            sources: self.sources.clone(),
            ..Finding::default()
        };
        let kind = MitigationKind::Escalation(Escalation { parent: self.name.clone(), route, hold_ms });
        Mitigation {
            name,
            uid,
            kind,
            attack: self.attack.clone(),
            vectors: self.vectors.clone(),
            service: self.service.clone(),
            deadline: now + hold_ms,
            ..Mitigation::new(protection, finding, now)
        }
    }

    pub fn is_active(&self) -> bool {
        self.ended.is_none()
    }

    /// Returns the phase that users see. It is Enforced only while the nodes drop the flood.
    pub fn shown_phase(&self) -> MitigationPhase {
        if self.is_paused_everywhere() {
            MitigationPhase::Observed
        } else if self.is_ineffective && self.is_active() {
            MitigationPhase::Unmitigated
        } else if self.kind.filtered().is_some() && self.is_active() {
            MitigationPhase::Enforced
        } else {
            self.phase
        }
    }

    /// Whether any node should apply its rules.
    pub fn is_enforced(&self) -> bool {
        self.phase == MitigationPhase::Enforced && !self.is_paused_everywhere()
    }

    /// The plans keep the rules during a node's pause, so that it can resume without the operator.
    fn is_paused_everywhere(&self) -> bool {
        self.node_pause.as_ref().is_some_and(|pause| pause.is_total)
    }

    /// Whether it records traffic beyond a capacity, which may well come from clients.
    pub fn is_overload(&self) -> bool {
        self.is_limit() || self.patterns.iter().any(|pattern| pattern.vector() == CONNECTIONS_VECTOR)
    }

    /// Whether the detector has found no rule for its flood.
    pub(crate) fn lacks_rule(&self) -> bool {
        self.patterns.is_empty() && self.kind.filtered().is_none()
    }

    /// Returns its attack, unless the traffic may be clients or has turned out to be.
    pub fn certain_attack(&self) -> Option<&Attack> {
        if self.is_in_doubt() || self.is_overload() || self.is_lifted {
            return None;
        }
        self.attack.as_ref()
    }

    /// Whether it records a rule that nodes have armed by themselves.
    pub fn is_standby(&self) -> bool {
        matches!(self.kind, MitigationKind::Defence(_) | MitigationKind::Limit(_))
    }

    /// Whether the finding has further patterns for the same flood. Rules that a user has seen and decided stay as they are.
    pub(crate) fn can_take(&self, finding: &Finding) -> bool {
        let kind =
            |pattern: &Pattern| (pattern.vector().to_owned(), pattern.service(), pattern.admits_retries());
        let is_undecided =
            matches!(self.phase, MitigationPhase::Enforced | MitigationPhase::Observed) && !self.is_approved;
        is_undecided
            && self.target == finding.target
            && self.kind.sole_witness() == finding.sole_witness.as_ref()
            && self.patterns.len() + finding.patterns.len() <= DEFAULT_MAX_PATTERNS
            && finding.patterns.iter().all(|new| self.patterns.iter().any(|old| kind(old) == kind(new)))
    }

    /// Whether it limits traffic that the nodes serve.
    pub fn is_limit(&self) -> bool {
        self.kind.limit().is_some()
    }

    /// Whether it records a defence that nodes would arm if they were allowed to.
    pub(crate) fn is_proposal(&self) -> bool {
        self.known_flood().is_some_and(|flood| flood.kind == RuleKind::Proposed)
    }

    /// Whether it describes traffic that may be real clients, and nobody has approved a limit.
    pub fn is_in_doubt(&self) -> bool {
        self.is_doubtful && !self.is_approved && !self.kind.is_automatic_limit()
    }

    /// Returns the traffic that its limit counts.
    pub fn load(&self) -> Load {
        let counts_requests =
            self.patterns.first().is_some_and(|pattern| pattern.vector() == REQUESTS_VECTOR);
        if counts_requests { Load::Requests } else { Load::NewFlows }
    }

    /// Whether nodes should have its filter.
    pub fn is_on_nodes(&self) -> bool {
        self.kind.mined().is_some()
            && matches!(self.phase, MitigationPhase::Enforced | MitigationPhase::AwaitingApproval)
    }

    /// Returns what the detector needs in order to recognize the flood. A rejected flood stays known, so that it is not proposed
    /// again.
    pub fn known_flood(&self) -> Option<KnownFlood> {
        if !self.is_active() || self.patterns.is_empty() {
            return None;
        }
        let is_rejected_defence = self.rejections().next().is_some();
        let kind = if !self.is_standby() || is_rejected_defence {
            RuleKind::Mined
        } else if self.phase == MitigationPhase::Enforced {
            RuleKind::Armed
        } else if self.is_limit() {
            return None;
        } else {
            RuleKind::Proposed
        };
        Some(KnownFlood {
            kind,
            name: self.name.clone(),
            target: self.target,
            patterns: self.patterns.clone(),
            sole_witness: self.kind.sole_witness().cloned(),
        })
    }

    /// Returns the distinct vectors, separated by commas.
    pub fn vector(&self) -> String {
        if self.kind.filtered().is_some() {
            return kind_names(&self.vectors).join(",");
        }
        let mut vectors: Vec<&str> =
            self.kind.escalation().into_iter().map(|escalation| escalation.route.vector()).collect();
        for vector in self.patterns.iter().map(Pattern::vector) {
            if !vectors.contains(&vector) {
                vectors.push(vector);
            }
        }
        if vectors.is_empty() { "unknown".to_owned() } else { vectors.join(",") }
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a record has string keys only")
    }
}

/// Returns the vectors of the packets that the patterns match, or of all packets if they match none.
pub(super) fn vectors_of(evidence: &[CapturedPacket], patterns: &[Pattern]) -> Vec<Vector> {
    let packets = evidence.iter().filter_map(CapturedPacket::parse);
    let (matching, others): (Vec<_>, Vec<_>) =
        packets.partition(|packet| patterns.iter().any(|pattern| pattern.matches(packet)));
    let packets = if matching.is_empty() { others } else { matching };
    Vector::summarise(packets.iter().map(|packet| (Vector::of(packet), 1.0)))
}

fn name_and_uid(protection: &Protection, vector: &str, identity: &str) -> (String, String) {
    let uid = Hash::of(identity.as_bytes()).to_hex()[..UID_LENGTH].to_owned();
    let name = format!(
        "{}-{}-{}",
        name_part(&protection.object.name),
        name_part(vector),
        &uid[..NAME_SUFFIX_LENGTH]
    );
    (name, uid)
}

fn name_part(text: &str) -> String {
    let shortened: String = text.chars().take(NAME_PART_LENGTH).collect();
    shortened.trim_end_matches(['-', '.']).to_owned()
}
