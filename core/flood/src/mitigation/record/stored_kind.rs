//! Stores a record's kind as optional fields of the record's own JSON object.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sluice_plan::FlowLimit;

use super::kind::{Escalation, Filtered, MinedRules, MitigationKind, NodeDefence, NodeLimit};
use crate::detect::Witness;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Fields {
    #[serde(skip_serializing_if = "Option::is_none")]
    load_failure: Option<String>,
    /// A node's name, or empty for the switches.
    #[serde(skip_serializing_if = "Option::is_none")]
    sole_witness: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    armed_by: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<FlowLimit>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proposed_limit: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_automatic: bool,

    #[serde(skip_serializing_if = "Option::is_none")]
    escalation: Option<Escalation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    filtered: Option<Filtered>,
}

pub fn serialize<S: Serializer>(kind: &MitigationKind, serializer: S) -> Result<S::Ok, S::Error> {
    let none = Fields::default();
    let fields = match kind.clone() {
        MitigationKind::Mined(MinedRules { sole_witness, load_failure }) => {
            let sole_witness = sole_witness.map(|witness| witness.node().unwrap_or_default().to_owned());
            Fields { sole_witness, load_failure, ..none }
        }
        MitigationKind::Defence(NodeDefence { armed_by, .. }) => Fields { armed_by, ..none },
        MitigationKind::Limit(NodeLimit { armed_by, rate, proposed_per_second, is_automatic }) => {
            Fields { armed_by, limit: Some(rate), proposed_limit: proposed_per_second, is_automatic, ..none }
        }
        MitigationKind::Escalation(escalation) => Fields { escalation: Some(escalation), ..none },
        MitigationKind::Filtered(filtered) => Fields { filtered: Some(filtered), ..none },
    };
    fields.serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<MitigationKind, D::Error> {
    Ok(match Fields::deserialize(deserializer)? {
        Fields { escalation: Some(escalation), .. } => MitigationKind::Escalation(escalation),
        Fields { filtered: Some(filtered), .. } => MitigationKind::Filtered(filtered),
        Fields { limit: Some(rate), armed_by, proposed_limit, is_automatic, .. } => {
            MitigationKind::Limit(NodeLimit {
                armed_by,
                rate,
                proposed_per_second: proposed_limit,
                is_automatic,
            })
        }
        Fields { armed_by, .. } if !armed_by.is_empty() => {
            MitigationKind::Defence(NodeDefence { armed_by, banned: BTreeSet::new() })
        }
        Fields { sole_witness, load_failure, .. } => {
            let witness =
                |name: String| if name.is_empty() { Witness::Switches } else { Witness::Node(name.into()) };
            MitigationKind::Mined(MinedRules { sole_witness: sole_witness.map(witness), load_failure })
        }
    })
}
