//! The gRPC messages between the operator, the agents and the CLI (`sluice/v1.proto`).

mod byte_delta;
mod plan_summary;
mod version_skew;

pub use byte_delta::{spliced, splices};
pub use version_skew::Support;

/// Messages, clients and servers of `sluice.v1`.
#[allow(clippy::all, clippy::unwrap_used, reason = "generated code")]
pub mod v1 {
    tonic::include_proto!("sluice.v1");
}

/// The DNS name that every operator's server certificate carries, whatever the address it is reached at. Agents and CLI
/// verify this name against the operator's own CA, so that an operator may move without new certificates.
pub const OPERATOR_NAME: &str = "operator.sluice.internal";

/// The gRPC metadata key that names a user to impersonate, as a Kubernetes `UserInfo` in JSON.
pub const IMPERSONATE_HEADER: &str = "sluice-impersonate-bin";

/// The largest response that the CLI and the followers accept from the leader. A large fleet has many counters.
pub const MAX_ANSWER_BYTES: usize = 256 << 20;

/// The most bytes of policies that travel with one plan. With the sets, they must fit a `Hello`.
pub const MAX_POLICY_BYTES: usize = 1 << 20;
/// The most bytes of shards in a `Hello`, which is about 100,000 IPv4 addresses.
pub const MAX_BROUGHT_SET_BYTES: usize = 512 << 10;

/// Key of a node's plan among the resources.
pub const PLAN: &str = "plan";
/// The prefix of an address set's key. The set's name follows.
pub const SET: &str = "set/";

pub fn set_key(name: &str) -> String {
    format!("{SET}{name}")
}

/// The suffix that turns the name or key of an address set into that of its timetable. No set's name contains `#`.
pub const TIMETABLE: &str = "#timetable";

pub fn timetable_of(set: &str) -> String {
    format!("{set}{TIMETABLE}")
}

/// Ends the `policy_uid` under which a node reports its tunnel exchanges. Their results move no slots.
pub const EXCHANGE: &str = "#exchange";

/// Returns the `policy_uid` of a load balancer's tunnel exchanges.
///
/// An edit may change the tunnel or the VIPs, so each generation needs its own exchanges.
pub fn exchange_of(uid: &str, generation: i64) -> String {
    format!("{uid}/{generation}{EXCHANGE}")
}

/// The prefix of a successor's key. A successor is a plan that replaces the current one when a filter expires. That time follows,
/// in Unix milliseconds.
pub const SUCCESSOR: &str = "successor/";
/// The operator compiles at most this many successors for a plan.
pub const MAX_SUCCESSORS: usize = 4;

pub fn successor_key(moment: i64) -> String {
    format!("{SUCCESSOR}{moment}")
}

/// Returns the time in a successor's key, or `None` for any other key.
pub fn moment_of(key: &str) -> Option<i64> {
    key.strip_prefix(SUCCESSOR)?.parse().ok()
}

impl From<sluice_plan::Epoch> for v1::Epoch {
    fn from(epoch: sluice_plan::Epoch) -> v1::Epoch {
        let sluice_plan::Epoch { incarnation, term, index } = epoch;
        v1::Epoch { incarnation, term, index }
    }
}

impl From<v1::Epoch> for sluice_plan::Epoch {
    fn from(epoch: v1::Epoch) -> sluice_plan::Epoch {
        let v1::Epoch { incarnation, term, index } = epoch;
        sluice_plan::Epoch { incarnation, term, index }
    }
}
