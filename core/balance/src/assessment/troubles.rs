//! Follows one backend through a failure, its detour and its recovery.

use std::time::{Duration, Instant};

use super::BackendState;
use crate::forwarding::Detour;

/// When a backend fails an application check, the node waits this long for the operator, which moves the slots
/// consistently on all nodes. The node does not wait if the backend is unreachable or the operator is disconnected.
pub const GRACE: Duration = Duration::from_secs(5);
/// An unreachable backend keeps its connections for this long. After a partition of 30 s, TCP retransmits within about 30 s more.
const SILENCE_LIMIT: Duration = Duration::from_secs(45);
/// After a detour, the standby keeps its connections for this long.
const RETURN_TIME: Duration = Duration::from_hours(1);

/// A backend that fails or has recently failed.
#[derive(Clone, Copy)]
pub struct Trouble {
    /// During the grace period, this is the start of the failure. During the detour, it is the detour's start or the
    /// backend's last answer. Afterwards, it is the detour's end.
    pub since: Instant,
    /// `None` during the grace period.
    pub detour: Option<Detour>,
}

impl Trouble {
    pub fn recovered(now: Instant) -> Trouble {
        Trouble { since: now, detour: Some(Detour { is_over: true, has_connections: true }) }
    }

    pub fn may_return(&self, now: Instant) -> bool {
        self.detour.is_some_and(|detour| detour.has_connections) && now < self.since + SILENCE_LIMIT
    }
}

/// Returns a backend's next failure state.
pub fn follow(
    before: Option<Trouble>,
    state: BackendState,
    has_connections: bool,
    grace: Duration,
    now: Instant,
) -> Option<Trouble> {
    let detour = before.and_then(|trouble| trouble.detour);
    let since = before.map_or(now, |trouble| trouble.since);
    match (state, detour) {
        (BackendState::Unknown, _) => before,
        (BackendState::Open, None) => None,
        (BackendState::Open, Some(detour)) if detour.is_over => before.filter(|_| now < since + RETURN_TIME),
        (BackendState::Open, Some(detour)) => {
            Some(Trouble { since: now, detour: Some(Detour { is_over: true, ..detour }) })
        }
        (_, Some(detour)) if !detour.is_over => {
            let has_connections = detour.has_connections || has_connections;
            let since = if state == BackendState::Dead { since } else { now };
            Some(Trouble { since, detour: Some(Detour { has_connections, ..detour }) })
        }
        (_, detour) => {
            let is_due = detour.is_some() || now >= since + grace;
            let since = if is_due { now } else { since };
            Some(Trouble { since, detour: is_due.then_some(Detour { is_over: false, has_connections }) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the detour after each state, which comes four seconds after the last: `-` for none, `D` for one and `o` for its end.
    fn detours(states: &str, has_connections: bool) -> String {
        let (mut trouble, start) = (None, Instant::now());
        let step = |(number, state): (u32, char)| {
            let state = if state == '+' { BackendState::Open } else { BackendState::Dead };
            let grace = if has_connections { GRACE } else { Duration::ZERO };
            trouble = follow(trouble, state, has_connections, grace, start + Duration::from_secs(4) * number);
            trouble
                .and_then(|trouble| trouble.detour)
                .map_or('-', |detour| if detour.is_over { 'o' } else { 'D' })
        };
        (0..).zip(states.chars()).map(step).collect()
    }

    #[test]
    fn the_operator_gets_the_first_chance_to_move_a_working_backends_slots() {
        assert_eq!(detours("+xx+xxx++x", true), "------DooD");
        assert_eq!(detours("xx+", false), "DDo");
    }
}
