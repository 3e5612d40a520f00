#![allow(
    dead_code,
    reason = "KubeSchema derives from a private copy of the struct, which never reads a skipped field"
)]

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Mark, Match, RateLimit, Redirect, Shape};

/// The maximum length of a rule's comment.
pub const MAX_RULE_COMMENT_CHARS: usize = 256;

/// A match and the action for its packets.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.action != 'RateLimit' || has(self.rateLimit)")
    .message("action RateLimit requires a rate: add rateLimit with packetsPerSecond or bytesPerSecond, and burst"))]
#[x_kube(validation = Rule::new("self.action == 'RateLimit' || !has(self.rateLimit)")
    .message("rateLimit applies only to action RateLimit: write action: RateLimit, or remove rateLimit"))]
#[x_kube(validation = Rule::new("self.action != 'Mark' || has(self.mark)")
    .message("action Mark requires a mark: add mark with value"))]
#[x_kube(validation = Rule::new("self.action == 'Mark' || !has(self.mark)")
    .message("mark applies only to action Mark: write action: Mark, or remove mark"))]
#[x_kube(validation = Rule::new("(self.action == 'Redirect') == has(self.redirect)")
    .message("action Redirect and the field redirect need each other: write both, or neither"))]
#[x_kube(validation = Rule::new("(self.action == 'Shape') == has(self.shape)")
    .message("action Shape and the field shape need each other: write both, or neither"))]
#[x_kube(validation = Rule::new(
    "!has(self.laterFragments) || (has(self.match) && (has(self.match.tcpFlags) || has(self.match.tcpWindow) \
     || (has(self.match.sourcePorts) && self.match.sourcePorts.size() > 0) \
     || (has(self.match.destinationPorts) && self.match.destinationPorts.size() > 0) \
     || has(self.match.dns) || (has(self.match.p0f) && self.match.p0f.size() > 0) \
     || (has(self.match.icmp) && self.match.icmp.size() > 0) \
     || (has(self.match.payload) && self.match.payload.exists(p, p.from in ['L4', 'Payload']))))",
).message("laterFragments has no effect in a rule without ports, tcpFlags, icmp, dns, p0f or a payload match from L4 or \
     Payload: remove it"))]
pub struct FilterRule {
    /// The rule's name, unique in its filter. Its counters persist as long as the name does. Lower-case letters, digits and -.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// A free-form note, which `explain` and `why` show. It has no effect on packets or on the filter's hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_RULE_COMMENT_CHARS"))]
    pub comment: Option<String>,
    /// Drop: drop the packet. Reject: drop it, and answer TCP with a reset and other protocols with an ICMP error.
    /// Pass: skip the remaining filters; the load balancer still sees the packet. Next: skip the rest of
    /// this filter, including its defaultAction. Count: count the packet and continue with the next rule. RateLimit: drop
    /// packets above rateLimit; the rest continue. Mark: set the mark for nftables, tc and routing rules, and continue.
    /// Redirect: send the packet to an interface or an AF_XDP socket; needs hook Xdp. Shape: queue the packet so that the rule
    /// keeps to a rate, and continue; needs hook TcEgress. Challenge: continue, and let a TCP SYN through only once its source has
    /// proved that it is not forged; needs hook Xdp.
    pub action: RuleAction,
    /// The rate of action RateLimit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// The mark of action Mark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Mark>,
    /// The target of action Redirect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect: Option<Redirect>,
    /// The rate of action Shape. If several Shape rules match, the first applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shape: Option<Shape>,
    /// Enforce or Audit. An audited Drop is only counted, and evaluation continues with the next rule. Default: the filter's
    /// mode. A filter in Audit mode audits all of its rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// With false, the agents' drop log leaves out the rule's packets. Its counters and `kubectl sluice drops` still show them.
    /// Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<bool>,
    /// How a rule with ports, tcpFlags, icmp, dns, p0f or an L4 or Payload pattern treats later fragments, which lack those fields.
    /// MatchL3: match on the other fields. NoMatch: do not match. Drop: drop the fragment if the other fields match. Default:
    /// MatchL3 for Pass, otherwise NoMatch, because dropping the first fragment prevents reassembly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later_fragments: Option<LaterFragments>,
    /// The match conditions. A field that is written needs a value. Default: every packet.
    #[serde(rename = "match", default, skip_serializing_if = "Match::is_empty")]
    pub matches: Match,
    /// The paths of the match fields that are written but empty. Deserializing a filter fills this in; it is not part of the API.
    #[serde(skip)]
    pub empty_fields: Vec<String>,
}

impl FilterRule {
    /// The setting with its default, which depends on the action.
    pub fn later_fragments(&self) -> LaterFragments {
        self.later_fragments.unwrap_or(match self.action {
            RuleAction::Pass => LaterFragments::MatchL3,
            _ => LaterFragments::NoMatch,
        })
    }
}

/// What a rule does with a packet that it matches.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[schemars(inline)]
pub enum RuleAction {
    Drop,
    Pass,
    Next,
    Count,
    RateLimit,
    Mark,
    Redirect,
    Shape,
    Challenge,
    Reject,
}

/// How a rule with transport-layer fields treats later fragments.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[schemars(inline)]
pub enum LaterFragments {
    MatchL3,
    NoMatch,
    Drop,
}

/// Whether verdicts take effect.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum Mode {
    #[default]
    Enforce,
    Audit,
}
