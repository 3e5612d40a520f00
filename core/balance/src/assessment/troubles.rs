//! Follows one backend through a failure and its recovery.

use std::time::{Duration, Instant};

use super::BackendState;
use crate::forwarding::Detour;

/// An unreachable backend keeps its connections for this long. After a partition of 30 s, TCP retransmits within about 30 s more.
const SILENCE_LIMIT: Duration = Duration::from_secs(45);
/// The slots of an ended detour stay unsettled for this long, until the pongs show the strays that it has left.
const STRAYS_WAIT: Duration = Duration::from_secs(3);

/// A backend that fails or has recently failed.
#[derive(Clone, Copy)]
pub struct Trouble {
    /// During the detour, this is its start or the backend's last answer. Afterwards, it is the detour's end.
    pub since: Instant,
    pub detour: Detour,
}

impl Trouble {
    pub fn recovered(now: Instant) -> Trouble {
        Trouble { since: now, detour: Detour { is_over: true, has_connections: true } }
    }

    /// Whether the detour ended at least [`STRAYS_WAIT`] ago.
    pub fn has_expired(&self, now: Instant) -> bool {
        self.detour.is_over && now >= self.since + STRAYS_WAIT
    }

    /// Whether the backend has connections, and has been silent for less than [`SILENCE_LIMIT`].
    pub fn may_return(&self, now: Instant) -> bool {
        self.detour.has_connections && now < self.since + SILENCE_LIMIT
    }
}

/// Returns a backend's next failure state.
pub fn next_trouble(
    before: Option<Trouble>,
    state: BackendState,
    has_connections: bool,
    now: Instant,
) -> Option<Trouble> {
    let running = before.filter(|trouble| !trouble.detour.is_over);
    let has_connections = has_connections || before.is_some_and(|trouble| trouble.detour.has_connections);
    let detour = Detour { is_over: false, has_connections };
    match (state, running) {
        (BackendState::Open, Some(_)) => Some(Trouble::recovered(now)),
        (BackendState::Open | BackendState::Unknown, _) => before,
        (BackendState::Dead, Some(running)) => Some(Trouble { since: running.since, detour }),
        (BackendState::Closed | BackendState::Dead, _) => Some(Trouble { since: now, detour }),
    }
}
