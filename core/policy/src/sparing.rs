//! A rule's exemption of wanted flows.

use serde::{Deserialize, Serialize};

/// The matching packets that a rule does not drop, by what the node knows about their flows.
///
/// A node spares wanted flows for a whole filter if one of its rules does. Such filters must have the highest priorities.
/// The stored form and the filter's hash only record whether the value is `WantedAndForwarded`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "bool", into = "bool")]
pub enum Sparing {
    #[default]
    Nothing,
    /// The flows that the node has recorded as wanted.
    Wanted,
    /// Also the packets that a load balancer forwards, because only their backend knows the wanted flows.
    WantedAndForwarded,
}

impl Sparing {
    /// Whether the rule spares no packets that a load balancer forwards.
    pub(crate) fn is_local(&self) -> bool {
        *self != Sparing::WantedAndForwarded
    }
}

impl From<bool> for Sparing {
    fn from(needs_flow: bool) -> Sparing {
        if needs_flow { Sparing::WantedAndForwarded } else { Sparing::Nothing }
    }
}

impl From<Sparing> for bool {
    fn from(sparing: Sparing) -> bool {
        !sparing.is_local()
    }
}
