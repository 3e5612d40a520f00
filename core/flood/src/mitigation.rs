//! The life cycle of mitigations, from a finding to its expiry. The module does no I/O, and the caller passes the time in Unix
//! milliseconds.
//!
//! The [`Ledger`] holds every [`Mitigation`]. `filter` derives the filter that nodes load, and `summary` the text that users see.
//! The records of one target form an [`Attack`], whose outcome follows from the measured traffic.
//! A flood that routers should drop gets a second record, its [`Escalation`], which users approve or reject separately.

mod announcement;
mod attack;
mod filter;
mod ledger;
mod record;
mod source_watch;
mod summary;
mod traffic;

pub use attack::{Attack, Measurement, Outcome, kind_names, port_names};
pub use filter::InvalidRule;
pub use ledger::{Changes, DecisionError, Ledger, Network, Observation};
pub use record::{
    Escalation, Filtered, MinedRules, Mitigation, MitigationKind, MitigationPhase, NodeDefence, NodeLimit,
    NodePause, Route,
};
pub use source_watch::SourceWatch;
pub use traffic::Throughput;
