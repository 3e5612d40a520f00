//! Decides on one node which defences to arm, from its own samples. The module does no I/O. All times are milliseconds of a monotonic
//! clock.
//!
//! ```text
//! sample ─► Guard ─┬─ matches an armed rule ─► its rate, and whether it is wrong
//!                  ├─ is a new flow or a request ─► Limits ─► armed limit
//!                  └─ waits for the node's reaction ─► Excess of its kind ─► its defence ─► armed rule
//! ```
//!
//! `docs/design/standby.md` explains the method. To add a defence, give it a variant in `traffic.rs`, and a module in `defences` that
//! implements the trait in `defence.rs`. Register that module in `defences.rs`. A switch for users also needs a variant of
//! `StandbyDefence` and a field in the CRD.

mod armed;
mod connections;
mod defence;
mod defences;
mod excess;
mod guard;
mod knowledge;
mod leader_rules;
mod limit;
mod limits;
mod load;
mod node;
mod proposal;
mod report;
mod requests;
mod rule;
mod senders;
mod signs;
mod traffic;
mod trickle;
mod waiting;

pub use armed::{Armed, ArmedKind, Truncated, Truncation};
pub use guard::Guard;
pub use leader_rules::LeaderRules;
pub use limit::{Breakdown, HeavySource, Limit, Origin};
pub use load::{LoadReport, ServiceLoad, Share};
pub use node::{Connection, Node, NodeSample, Treatment};
pub use report::Report;
pub use rule::{Rule, echo_limit};
pub use signs::Warning;
pub(crate) use traffic::{CONNECTIONS_VECTOR, REQUESTS_VECTOR};
pub use traffic::{Description, Traffic};
