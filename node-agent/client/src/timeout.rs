//! Adaptive timeouts for connecting to the operator and for detecting a dead connection.
//!
//! A dead host must be detected quickly, but a slow or lossy network must not be mistaken for a dead host indefinitely. An attempt that
//! times out therefore doubles the timeout of the next.

use std::time::Duration;

use crate::ClientError;
use crate::config::Intervals;

/// The maximum number of times that a timeout doubles.
const MAX_DOUBLINGS: u32 = 3;
/// A stream that lasts this long resets the timeouts.
const STABLE_STREAM: Duration = Duration::from_secs(60);

/// How many times each timeout of [`Intervals`] has doubled.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AdaptiveTimeout {
    connect: u32,
    dead_peer: u32,
}

impl AdaptiveTimeout {
    pub fn of(&self, intervals: &Intervals) -> Intervals {
        let connect = intervals.connect * (1 << self.connect);
        let dead_peer = intervals.dead_peer * (1 << self.dead_peer);
        Intervals { connect, dead_peer, ..*intervals }
    }

    /// Adjusts the timeouts after an attempt. `has_heard_operator` is true if the operator sent any message.
    pub fn learn(&mut self, error: Option<&ClientError>, has_heard_operator: bool, lasted: Duration) {
        let timed_out = error.is_some_and(ClientError::is_timeout);
        if has_heard_operator && lasted >= STABLE_STREAM {
            *self = AdaptiveTimeout::default();
        } else if timed_out && has_heard_operator {
            self.dead_peer = MAX_DOUBLINGS.min(self.dead_peer + 1);
        } else if timed_out {
            self.connect = MAX_DOUBLINGS.min(self.connect + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    use super::*;

    const SOON: Duration = Duration::from_secs(10);

    fn after(attempts: &[(ErrorKind, bool, Duration)]) -> (u64, u64) {
        let mut timeouts = AdaptiveTimeout::default();
        for (kind, heard, lasted) in attempts {
            let error = ClientError::Stream(tonic::Status::from_error(Box::new(Error::from(*kind))));
            timeouts.learn(Some(&error), *heard, *lasted);
        }
        let intervals = timeouts.of(&Intervals::default());
        (intervals.connect.as_secs(), intervals.dead_peer.as_secs())
    }

    #[test]
    fn timeout_doubles_after_each_expiry() {
        let (connecting, streaming) = ((ErrorKind::TimedOut, false, SOON), (ErrorKind::TimedOut, true, SOON));
        assert_eq!(after(&[]), (5, 2));
        assert_eq!(after(&[connecting]), (10, 2));
        assert_eq!(after(&[connecting, streaming]), (10, 4));
        assert_eq!(after(&[connecting; 9]), (40, 2));
        assert_eq!(after(&[streaming; 9]), (5, 16));
    }

    #[test]
    fn other_errors_keep_the_timeouts_and_a_long_stream_resets_them() {
        assert_eq!(
            after(&[(ErrorKind::ConnectionRefused, false, SOON), (ErrorKind::ConnectionReset, true, SOON)]),
            (5, 2)
        );
        let applied = (ErrorKind::TimedOut, true, STABLE_STREAM);
        assert_eq!(
            after(&[(ErrorKind::TimedOut, false, SOON), (ErrorKind::TimedOut, true, SOON), applied]),
            (5, 2)
        );
    }
}
