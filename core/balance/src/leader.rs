//! The leader's decisions: which backends are dead, which get new connections, and how the rings follow.

mod assignment;
mod backends;
mod eligibility;
mod first_report;
mod pod_losses;
mod quorum;

pub use assignment::{Assignment, Suitability};
pub use backends::Sightings;
pub use eligibility::{Evidence, Objection};
pub use first_report::needing_first_report;
pub use pod_losses::PodLosses;
pub use quorum::{BackendVotes, Ballot, Vote, Voter, disputed, holds_no_slot, unhealthy};
