//! Finds the time between two totals of a node, which is the divisor of its rates.
//!
//! Agents report on their own schedule, and reports can be delayed. The node's own clock is therefore the best source. After idle
//! time or a step of that clock, the arrival of the reports stands in, and then the time between the queries.

/// A node whose totals have not changed keeps its rates for this long, because its next report may still be due.
pub const REPORT_WAIT_MS: i64 = 6_000;
/// The time between two reports is plausible from a third of the time between the queries up to twice that time, or up to
/// `REPORT_WAIT_MS` if that is longer.
const SHORTEST_INTERVAL_DIVISOR: i64 = 3;
const LONGEST_INTERVAL_FACTOR: i64 = 2;

/// The times of one reading, in milliseconds.
#[derive(Clone, Copy)]
pub struct Times {
    /// By this machine's clock.
    pub queried_ms: i64,
    /// By the operator's clock.
    pub reported_ms: Option<i64>,
    /// By the node's clock.
    pub measured_ms: Option<i64>,
}

impl Times {
    /// Returns the seconds between two readings, by the best clock that gives a plausible time.
    pub fn seconds_since(self, previous: Times, was_idle: bool) -> f64 {
        let between_queries_ms = self.queried_ms - previous.queried_ms;

        // An idle node sends no reports, so the time since its last one can be much longer than its new traffic has lasted.
        let longest_ms = REPORT_WAIT_MS.max(between_queries_ms * LONGEST_INTERVAL_FACTOR);
        if let Some(by_node_ms) = difference(self.measured_ms, previous.measured_ms)
            && by_node_ms > 0
            && (!was_idle || by_node_ms <= longest_ms)
        {
            return to_seconds(by_node_ms);
        }

        // The operator also records the arrival of heartbeats, which carry no totals and can make the time much too short.
        let shortest_ms = (between_queries_ms / SHORTEST_INTERVAL_DIVISOR).max(1);
        if let Some(by_operator_ms) = difference(self.reported_ms, previous.reported_ms)
            && (shortest_ms..=longest_ms).contains(&by_operator_ms)
        {
            return to_seconds(by_operator_ms);
        }
        to_seconds(between_queries_ms)
    }
}

fn difference(now_ms: Option<i64>, before_ms: Option<i64>) -> Option<i64> {
    Some(now_ms? - before_ms?)
}

fn to_seconds(milliseconds: i64) -> f64 {
    milliseconds as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::super::Model;
    use super::super::fixtures::{drop_rates, steady};
    use super::*;

    #[test]
    fn delayed_reports_do_not_change_a_steady_rate() {
        let mut model = Model::default();
        for (now_ms, measured_ms) in [(2_000, 2_000_i64), (4_000, 2_500), (6_000, 3_000), (8_000, 8_000)] {
            let mut answers = steady(measured_ms);
            answers.nodes.as_mut().unwrap().nodes[0].last_seen = now_ms;
            let stats = &mut answers.counters.as_mut().unwrap().nodes[0].stats;
            stats.insert("measured_at_ms".to_owned(), measured_ms.unsigned_abs());
            model.update(now_ms, answers);
        }
        assert_eq!(drop_rates(&model), [None, Some(1_000.0), Some(1_000.0), Some(1_000.0)]);
    }

    #[test]
    fn the_clock_of_a_node_is_ignored_after_idle_time_or_a_step_back() {
        let times =
            |queried_ms, measured_ms| Times { queried_ms, reported_ms: None, measured_ms: Some(measured_ms) };
        let before = times(0, 10_000);
        assert_eq!(times(2_000, 70_000).seconds_since(before, false), 60.0);
        assert_eq!(times(2_000, 70_000).seconds_since(before, true), 2.0);
        assert_eq!(times(2_000, 5_000).seconds_since(before, false), 2.0);
    }
}
