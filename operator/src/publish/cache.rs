//! Caches the last written statuses and computes the update that each object needs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use sluice_crds::{Condition, Kind};
use sluice_index::{Monotonic, ObjectKey};
use sluice_status::node_status;
use sluice_status::writer::ExistingStatus;
use sluice_status::{NodeCounts, NodeState, StatusDiff, StatusInput, object_status};
use tokio::time::Instant;

/// The minimum interval between two writes if only counters have changed.
const COUNTERS_EVERY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct StatusCache(BTreeMap<ObjectKey, CachedStatus>);

struct CachedStatus {
    uid: String,
    /// JSON text saves memory: there are thousands of statuses, and few are ever parsed.
    status: String,
    conditions: Vec<Condition>,
    at: Instant,
}

impl CachedStatus {
    fn new(uid: String, status: &Value) -> CachedStatus {
        let conditions = Vec::deserialize(&status["conditions"]).unwrap_or_default();
        CachedStatus { uid, status: status.to_string(), conditions, at: Instant::now() }
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.status).expect("it was made from a value")
    }
}

/// The status to write for an object.
pub struct StatusUpdate {
    pub key: ObjectKey,
    /// Empty for an object that the operator creates.
    pub uid: String,
    pub status: Value,
    /// The difference from the written status.
    pub diff: StatusDiff,
}

impl StatusCache {
    pub fn of(existing: BTreeMap<ObjectKey, ExistingStatus>) -> StatusCache {
        let written = |(key, existing): (ObjectKey, ExistingStatus)| {
            (key, CachedStatus::new(existing.uid, &existing.status))
        };
        StatusCache(existing.into_iter().map(written).collect())
    }

    pub fn keys(&self) -> impl Iterator<Item = &ObjectKey> {
        self.0.keys()
    }

    /// Returns the written status of the object with this uid. An empty uid matches any.
    pub fn get(&self, key: &ObjectKey, uid: &str) -> Option<Value> {
        self.written(key, uid).map(CachedStatus::status)
    }

    pub fn uid(&self, key: &ObjectKey) -> Option<&str> {
        self.0.get(key).map(|written| written.uid.as_str())
    }

    /// Records a status that was just written.
    pub fn insert(&mut self, key: ObjectKey, uid: String, status: &Value) {
        self.0.insert(key, CachedStatus::new(uid, status));
    }

    pub fn remove(&mut self, key: &ObjectKey) {
        self.0.remove(key);
    }

    /// Whether only counters have changed and the last write was recent.
    pub fn is_throttled(&self, update: &StatusUpdate) -> bool {
        let age = self.0.get(&update.key).map(|written| written.at.elapsed());
        update.diff == StatusDiff::Counters && age.is_some_and(|age| age < COUNTERS_EVERY)
    }

    pub fn of_object(
        &self,
        key: &ObjectKey,
        input: &StatusInput,
        state: &NodeCounts,
        now: jiff::Timestamp,
    ) -> StatusUpdate {
        let uid = if key.kind.is_declared() { &input.uid } else { "" };
        let status = object_status(input, state, self.previous(key, uid), now);
        self.update(key.clone(), uid.to_owned(), status)
    }

    pub fn of_node(
        &self,
        name: &str,
        node: &NodeState,
        now: jiff::Timestamp,
        monotonic: Monotonic,
    ) -> StatusUpdate {
        let key = ObjectKey::new(Kind::XdpNode, "", name);
        let status = node_status(node, self.previous(&key, ""), now, monotonic);
        let mut status = serde_json::to_value(status).expect("a status has string keys only");
        if !node.greeted
            && let Some(written) = self.0.get(&key)
        {
            // The node has not connected to this leader, so only its conditions are updated.
            let conditions = status["conditions"].take();
            status = written.status();
            status["conditions"] = conditions;
        }
        self.update(key, String::new(), status)
    }

    fn update(&self, key: ObjectKey, uid: String, status: Value) -> StatusUpdate {
        let text = status.to_string();
        let diff = match self.written(&key, &uid) {
            None => StatusDiff::Significant,
            // The common case needs no parsing.
            Some(written) if written.status == text => StatusDiff::None,
            Some(written) => StatusDiff::between(&written.status(), &status),
        };
        StatusUpdate { key, uid, status, diff }
    }

    /// Conditions as last written.
    fn previous(&self, key: &ObjectKey, uid: &str) -> &[Condition] {
        self.written(key, uid).map_or(&[], |written| &written.conditions)
    }

    /// A recreated object has a new uid, and does not inherit the status of its predecessor.
    fn written(&self, key: &ObjectKey, uid: &str) -> Option<&CachedStatus> {
        let is_same_object =
            |written: &&CachedStatus| uid.is_empty() || written.uid.is_empty() || written.uid == uid;
        self.0.get(key).filter(is_same_object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recreated_object_gets_status_even_if_unchanged() {
        let key = ObjectKey::new(Kind::XdpFilter, "", "edge");
        let update = |statuses: &StatusCache, uid: &str| {
            let input = StatusInput { uid: uid.to_owned(), generation: 1, ..StatusInput::default() };
            statuses.of_object(&key, &input, &NodeCounts::default(), jiff::Timestamp::UNIX_EPOCH)
        };
        let mut statuses = StatusCache::default();
        let first = update(&statuses, "one");
        statuses.insert(key.clone(), "one".to_owned(), &first.status);
        assert_eq!(update(&statuses, "one").diff, StatusDiff::None);
        assert_eq!(update(&statuses, "another").diff, StatusDiff::Significant);
    }
}
