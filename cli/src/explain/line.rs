//! An explanation as one JSON object.

use serde::Serialize;
use sluice_interpret::Considered;
use sluice_interpret::packet::Packet;

use super::format;
use crate::evaluate::{Balanced, DecisionLine, Explanation};
use crate::policies::RuleComments;

/// The packet's line from `simulate -o json`, extended with the reasons for the verdict.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Line<'a> {
    #[serde(flatten)]
    decision: DecisionLine<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failsafe: Option<&'static str>,
    considered: Vec<Rule<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    load_balancer: Option<&'a Balanced>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Rule<'a> {
    policy: &'a str,
    rule: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    comment: Option<&'a str>,
    matches: bool,
    /// The rule's action, even if the rule does not match.
    action: &'static str,
    mode: &'static str,
    fields: Vec<Field>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Field {
    field: &'static str,
    fits: bool,
    packet: String,
    wanted: Vec<String>,
}

impl<'a> Line<'a> {
    pub fn new(
        number: u64,
        packet: &Packet,
        explanation: &'a Explanation,
        comments: &'a RuleComments,
    ) -> Line<'a> {
        Line {
            decision: explanation.decision.line(number),
            load_balancer: explanation.balanced.as_ref(),
            failsafe: explanation.failsafe_reason.map(format::failsafe_reason),
            considered: explanation
                .considered
                .iter()
                .map(|considered| rule(considered, comments.of(considered), packet))
                .collect(),
        }
    }
}

fn rule<'a>(considered: &'a Considered, comment: Option<&'a str>, packet: &Packet) -> Rule<'a> {
    let fields = considered.checked.iter().map(|checked| Field {
        field: format::field(checked.field),
        fits: checked.fits,
        packet: format::packet_value(checked.field, considered.rule, packet),
        wanted: format::wanted(checked.field, considered.rule, packet),
    });
    Rule {
        policy: &considered.filter.object.name,
        rule: &considered.rule.name,
        comment,
        matches: considered.matches(),
        action: format::action(considered.rule),
        mode: format::mode(considered),
        fields: fields.collect(),
    }
}
