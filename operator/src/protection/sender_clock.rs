//! Measures by each sender's own clock how long its samples were held up, so that a backlog does not look like a flood.

use std::collections::HashMap;

/// Delays up to this are usual.
const ON_TIME_MS: i64 = 50;
/// No backlog takes this long to read. A sender that stays late has a slow clock or a longer path.
const LONGEST_BACKLOG_MS: i64 = 2_000;
const FORGET_MS: i64 = 60_000;

/// The caller bounds the number of senders.
#[derive(Default)]
pub struct SenderClocks(HashMap<String, Clock>);

struct Clock {
    /// The least difference between the time of arrival and the sender's uptime.
    offset: i64,
    uptime: u32,
    late_ms: i64,
    heard_at: i64,
    late_since: Option<i64>,
}

impl SenderClocks {
    /// Returns how much later than usual a datagram with this uptime has arrived.
    pub fn late_ms(&mut self, sender: &str, uptime: u32, now: i64) -> u32 {
        let offset = now - i64::from(uptime);
        let new = || Clock { offset, uptime, late_ms: 0, heard_at: now, late_since: None };
        let clock = self.0.entry(sender.to_owned()).or_insert_with(new);
        let has_restarted = uptime < clock.uptime;
        let stays_late = clock.late_since.is_some_and(|since| now - since > LONGEST_BACKLOG_MS);
        if has_restarted || stays_late {
            *clock = new();
        }
        // Some switches advance their uptime rarely or never.
        if uptime > clock.uptime {
            clock.offset = clock.offset.min(offset);
            clock.late_ms = (offset - clock.offset - ON_TIME_MS).max(0);
        }
        if clock.late_ms > 0 {
            clock.late_since.get_or_insert(now);
        } else {
            clock.late_since = None;
        }
        clock.uptime = uptime;
        clock.heard_at = now;
        u32::try_from(clock.late_ms).unwrap_or(u32::MAX)
    }

    pub fn forget_silent(&mut self, now: i64) {
        self.0.retain(|_, clock| now - clock.heard_at < FORGET_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lateness(datagrams: &[(u32, i64)]) -> Vec<u32> {
        let mut clocks = SenderClocks::default();
        datagrams.iter().map(|(uptime, now)| clocks.late_ms("a", *uptime, *now)).collect()
    }

    #[test]
    fn a_backlog_is_late_by_its_age() {
        assert_eq!(
            lateness(&[(0, 9_000), (1_000, 12_000), (1_000, 12_000), (3_000, 12_010)]),
            [0, 1_950, 1_950, 0]
        );
    }

    #[test]
    fn a_restarted_stopped_or_slow_clock_delays_samples_only_briefly() {
        assert_eq!(lateness(&[(50_000, 0), (10, 9_000), (110, 9_100)]), [0; 3]);
        assert_eq!(lateness(&[(7, 0), (7, 9_000)]), [0; 2]);
        assert_eq!(lateness(&[(0, 0), (100, 1_000), (400, 4_000)]), [0, 850, 0]);
    }
}
