//! Classifies the difference between two statuses as none, counters only or significant.

use serde_json::Value;

/// Ordered by significance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StatusDiff {
    /// Equal apart from observation times.
    None,
    /// Only counters changed, so the write can wait.
    Counters,
    Significant,
}

impl StatusDiff {
    pub fn between(before: &Value, after: &Value) -> StatusDiff {
        let before = without_timestamps(before);
        let after = without_timestamps(after);
        if before == after {
            StatusDiff::None
        } else if without_counters(before) == without_counters(after) {
            StatusDiff::Counters
        } else {
            StatusDiff::Significant
        }
    }
}

fn without_timestamps(status: &Value) -> Value {
    let mut status = status.clone();
    if let Some(dropped) = status.get_mut("dropped").and_then(Value::as_object_mut) {
        dropped.remove("observedAt");
    }
    status
}

fn without_counters(mut status: Value) -> Value {
    let Some(fields) = status.as_object_mut() else { return status };
    for counter in ["dropped", "peak", "sources", "oversizePackets", "softnet", "lastFetch"] {
        fields.remove(counter);
    }
    if let Some(attack) = fields.get_mut("attack").and_then(Value::as_object_mut) {
        for figure in ["peak", "startedAt", "arriving", "passing", "advice", "summary"] {
            attack.remove(figure);
        }
    }
    remove_from_items(&mut status, "nics", |name| name.starts_with("rx"));
    remove_from_items(&mut status, "feeds", |name| name == "lastFetch");
    remove_from_items(&mut status, "hosts", |name| name == "resolvedAt");
    status
}

/// Removes the counter fields from each item of a list in the status.
fn remove_from_items(status: &mut Value, list: &str, is_counter: fn(&str) -> bool) {
    let Some(items) = status.get_mut(list).and_then(Value::as_array_mut) else { return };
    for item in items.iter_mut().filter_map(Value::as_object_mut) {
        item.retain(|name, _| !is_counter(name));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn new_observation_time_is_no_change() {
        let dropped =
            |packets: u64, at: &str| json!({"hash": "a", "dropped": {"packets": packets, "observedAt": at}});
        let before = dropped(7, "2026-01-01T00:00:00Z");
        assert_eq!(StatusDiff::between(&before, &dropped(7, "2026-01-01T00:00:09Z")), StatusDiff::None);
        assert_eq!(StatusDiff::between(&before, &dropped(8, "2026-01-01T00:00:09Z")), StatusDiff::Counters);
        assert_eq!(StatusDiff::between(&before, &json!({"hash": "b"})), StatusDiff::Significant);
    }

    #[test]
    fn nic_losses_are_counters_and_link_flaps_are_significant() {
        let nic =
            |rx: u64, flaps: u64| json!({"nics": [{"name": "eth0", "rxDropped": rx, "linkFlaps": flaps}]});
        assert_eq!(StatusDiff::between(&nic(1, 1), &nic(2, 1)), StatusDiff::Counters);
        assert_eq!(StatusDiff::between(&nic(1, 1), &nic(1, 2)), StatusDiff::Significant);
    }
}
