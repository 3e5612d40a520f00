//! The input and the result of a NIC check.

use serde::Serialize;
use sluice_proto::v1::{Nic, NicDetails};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Severity {
    /// Traffic is being lost or slowed, or the facts are missing or stale.
    Warning,
    /// The fault is in the past, or the setting may be intended.
    Note,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub reason: &'static str,
    /// `None` for a finding about the whole node.
    pub interface: Option<String>,
    pub message: String,
    pub fix: String,
}

impl Finding {
    pub(super) fn new(
        severity: Severity,
        reason: &'static str,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Finding { severity, reason, interface: None, message: message.into(), fix: fix.into() }
    }
}

/// An interface under examination.
pub struct Subject<'a> {
    pub nic: &'a Nic,
    /// All defaults if the agent sent no details.
    pub details: &'a NicDetails,
    /// The interface's name as a shell word, for commands that the user copies.
    pub device: String,
}

impl Subject<'_> {
    pub fn is_hardware(&self) -> bool {
        !self.details.bus_address.is_empty()
    }

    pub fn has_own_program(&self) -> bool {
        !self.nic.xdp_mode.is_empty()
    }

    pub fn has_xdp_feature(&self, name: &str) -> bool {
        self.nic.xdp_features.iter().any(|feature| feature == name)
    }
}
