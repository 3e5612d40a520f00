//! The states of the problems that the operator lists.

/// Selects a problem's alert. The worst comes first. The metric `sluice_problem` and the admin API contain the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum ProblemState {
    Failed,
    /// Nodes cannot enforce the object.
    Rejected,
    /// The operator cannot apply the object as written.
    Invalid,
    Warning,
    /// The latest generation has not reached all nodes.
    Pending,
    /// Another problem in the list is the cause.
    Secondary,
}
