//! The part of a record that depends on what acts against its traffic.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_plan::{FlowLimit, FlowRule};

use crate::detect::Witness;

#[derive(Clone, Debug, PartialEq)]
pub enum MitigationKind {
    /// The leader has mined the record's patterns, or has found none.
    Mined(MinedRules),
    /// Nodes have armed or proposed a defence.
    Defence(NodeDefence),
    /// Nodes limit traffic that they serve, or propose to.
    Limit(NodeLimit),
    /// Routers are asked to drop another record's flood. The record has no patterns.
    Escalation(Escalation),
    /// The flood is dropped without a mitigation. The record has no patterns.
    Filtered(Filtered),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct MinedRules {
    /// Set until a second witness has confirmed the flood. Only this witness gets the rules.
    pub sole_witness: Option<Witness>,
    /// Says how many nodes could not load the rules, and why.
    pub load_failure: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct NodeDefence {
    /// Some of the nodes that have armed or proposed it. Never empty.
    pub armed_by: Vec<String>,
    /// All sources that the nodes have banned. The pattern has only the first of them. The next reports tell a new leader.
    pub banned: BTreeSet<IpAddr>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct NodeLimit {
    /// Some of the nodes that have armed or proposed it.
    pub armed_by: Vec<String>,
    pub rate: FlowLimit,
    /// The rate that the nodes proposed, if a user has approved another.
    pub proposed_per_second: Option<u32>,
    /// A node has chosen the limit, and `fairShare: Auto` approves it.
    pub is_automatic: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Escalation {
    /// The name of the flood's mitigation.
    pub parent: String,
    pub route: Route,
    /// How long it lasts while no node sees the flood.
    pub hold_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Route {
    /// Each rule comes with the position of its pattern.
    FlowSpec(Vec<(usize, FlowRule)>),
    Blackhole,
}

impl Route {
    pub fn vector(&self) -> &'static str {
        if *self == Route::Blackhole { "blackhole" } else { "flowspec" }
    }

    pub fn rules(&self) -> &[(usize, FlowRule)] {
        if let Route::FlowSpec(rules) = self { rules } else { &[] }
    }
}

/// The rule or port that drops a flood without a mitigation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Filtered {
    /// A user's rule, as `POLICY/RULE`.
    Rule(String),
    /// The flood arrives at a port that its load balancer lacks.
    ClosedPort,
}

impl MitigationKind {
    pub fn mined(&self) -> Option<&MinedRules> {
        if let MitigationKind::Mined(rules) = self { Some(rules) } else { None }
    }

    pub(crate) fn mined_mut(&mut self) -> Option<&mut MinedRules> {
        if let MitigationKind::Mined(rules) = self { Some(rules) } else { None }
    }

    pub fn limit(&self) -> Option<&NodeLimit> {
        if let MitigationKind::Limit(limit) = self { Some(limit) } else { None }
    }

    pub(crate) fn limit_mut(&mut self) -> Option<&mut NodeLimit> {
        if let MitigationKind::Limit(limit) = self { Some(limit) } else { None }
    }

    pub fn escalation(&self) -> Option<&Escalation> {
        if let MitigationKind::Escalation(escalation) = self { Some(escalation) } else { None }
    }

    pub fn filtered(&self) -> Option<&Filtered> {
        if let MitigationKind::Filtered(filtered) = self { Some(filtered) } else { None }
    }

    pub fn sole_witness(&self) -> Option<&Witness> {
        self.mined()?.sole_witness.as_ref()
    }

    pub fn load_failure(&self) -> Option<&str> {
        self.mined()?.load_failure.as_deref()
    }

    pub fn is_automatic_limit(&self) -> bool {
        self.limit().is_some_and(|limit| limit.is_automatic)
    }

    /// Returns some of the nodes that have armed or proposed the rule.
    pub fn armed_by(&self) -> &[String] {
        match self {
            MitigationKind::Defence(NodeDefence { armed_by, .. })
            | MitigationKind::Limit(NodeLimit { armed_by, .. }) => armed_by,
            MitigationKind::Mined(_) | MitigationKind::Escalation(_) | MitigationKind::Filtered(_) => &[],
        }
    }
}
