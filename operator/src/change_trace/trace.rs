//! The trace of one new object version, with a span for each step of its propagation.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use sluice_crds::Kind;
use sluice_index::{Class, IndexEntry, Object, ObjectKey};
use sluice_status::{NodeCounts, StatusInput};
use sluice_telemetry::Root;
use tokio::time::Instant;
use tracing::Span;

/// A new version of an object.
#[derive(Debug)]
pub struct ChangeTrace {
    pub key: ObjectKey,
    pub uid: String,
    pub generation: i64,
    /// The version failed the validation that needs no other object.
    pub rejected: bool,
    pub started: Instant,
    /// `None` if the change is not traced.
    pub root: Option<Root>,
    /// The span that is open while the change waits between two steps.
    waiting: Mutex<Option<Span>>,
    ended: AtomicBool,
}

/// Returns the outcome of an object's newest version, once it is known.
pub fn outcome(input: &StatusInput, counts: &NodeCounts) -> Option<Result<(), String>> {
    if let Some(rejection) = input.own_rejection() {
        return Some(Err(rejection.to_string()));
    }
    if counts.programmed == counts.desired {
        return Some(Ok(()));
    }
    let failing = counts.failing.first()?;
    let have_all_reported = counts.programmed + counts.rejected + counts.unreachable == counts.desired;
    have_all_reported.then(|| Err(failing.to_string()))
}

impl ChangeTrace {
    pub fn new(key: &ObjectKey, entry: &IndexEntry, root: Option<Root>) -> ChangeTrace {
        ChangeTrace {
            key: key.clone(),
            uid: entry.uid.clone(),
            generation: entry.generation,
            rejected: !entry.errors.is_empty(),
            started: Instant::now(),
            root,
            waiting: Mutex::default(),
            ended: AtomicBool::default(),
        }
    }

    /// Whether the changed object is assigned to the class.
    pub fn is_in(&self, class: &Class) -> bool {
        match self.key.kind {
            Kind::XdpFilter | Kind::XdpProtection | Kind::XdpMitigation => {
                class.filters.iter().any(|filter| filter.object.uid == self.uid)
            }
            Kind::XdpLoadBalancer => {
                class.balancers.iter().any(|chosen| chosen.balancer.object.uid == self.uid)
            }
            Kind::XdpAddressSet => {
                class.filters.iter().flat_map(|filter| filter.sets()).any(|set| *set == self.key.name)
            }
            Kind::XdpBgpPeer => class.bgp_peers.iter().any(|peer| peer.object.uid == self.uid),
            Kind::XdpNode | Kind::XdpAddressPool => false,
        }
    }

    pub fn step(&self, name: &'static str) -> Span {
        self.root.as_ref().map_or_else(Span::none, |root| root.step(name))
    }

    /// Opens a span that ends when the change resumes.
    pub fn wait(&self, name: &'static str) {
        self.set_wait(Some(self.step(name)));
    }

    pub fn resume(&self) {
        self.set_wait(None);
    }

    fn set_wait(&self, step: Option<Span>) {
        // No code that can panic runs under the lock.
        *self.waiting.lock().unwrap_or_else(PoisonError::into_inner) = step;
    }

    /// Ends the trace. `failure` is the reason if the change failed.
    pub fn end(&self, failure: Option<&str>) {
        self.resume();
        if !self.ended.swap(true, Ordering::Relaxed)
            && let Some(root) = &self.root
        {
            root.end(failure);
        }
    }

    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }
}

/// Starts the trace of a change. Returns `None` if tracing is disabled.
pub fn begin(key: &ObjectKey, entry: &IndexEntry, object: Option<&Object>) -> Option<Root> {
    let attributes = vec![
        Root::attribute("sluice.object", key),
        Root::attribute("sluice.uid", &entry.uid),
        Root::attribute("sluice.generation", entry.generation),
    ];
    let now = SystemTime::now();
    // The API server's clock may be ahead of this machine's.
    let since = object.and_then(edited_at).filter(|since| *since < now).unwrap_or(now);
    Root::begin(since, attributes)
}

/// Returns the time of the spec's last edit, as the API server recorded it. Directory mode has no such record.
fn edited_at(object: &Object) -> Option<SystemTime> {
    let metadata = match object {
        Object::Filter(filter) => &filter.metadata,
        Object::Balancer(balancer) => &balancer.metadata,
        Object::Set(set) => &set.metadata,
        Object::Protection(protection) => &protection.metadata,
        Object::AddressPool(pool) => &pool.metadata,
        Object::BgpPeer(peer) => &peer.metadata,
    };
    let of_spec = metadata.managed_fields.iter().flatten().filter(|entry| entry.subresource.is_none());
    let last = of_spec.filter_map(|entry| entry.time.as_ref()).map(|time| time.0).max()?;
    Some(SystemTime::from(last))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use sluice_problem::{Problem, Reason};

    use super::*;

    #[test]
    fn the_edit_time_ignores_status_writes() {
        let written = |subresource: &str, time: &str| json!({"manager": "m", "operation": "Apply", "subresource": subresource, "time": time});
        let mut of_spec = written("", "2026-03-01T12:00:05Z");
        of_spec.as_object_mut().expect("an entry").remove("subresource");
        let fields = [of_spec, written("status", "2026-03-01T12:00:09Z")];
        let filter = json!({"metadata": {"name": "edge", "managedFields": fields}, "spec": {"interfaces": {"names": ["eth0"]}}});
        let object = Object::Filter(serde_json::from_value(filter).expect("a filter"));
        let at = edited_at(&object).and_then(|at| jiff::Timestamp::try_from(at).ok());
        assert_eq!(at.map(|at| at.to_string()), Some("2026-03-01T12:00:05Z".to_owned()));
    }

    #[test]
    fn an_outcome_is_known_once_all_nodes_have_reported() {
        let input = StatusInput::default();
        let state = |desired, programmed, rejected| {
            let failing = vec![
                sluice_status::NodeProblem {
                    node: "a".to_owned(),
                    problem: Problem::new(Reason::LroOn, "because")
                };
                rejected as usize
            ];
            NodeCounts { desired, programmed, rejected, failing, ..NodeCounts::default() }
        };
        assert_eq!(outcome(&input, &state(2, 1, 0)), None);
        assert_eq!(outcome(&input, &state(2, 0, 1)), None);
        assert_eq!(outcome(&input, &state(2, 2, 0)), Some(Ok(())));
        assert_eq!(outcome(&input, &state(0, 0, 0)), Some(Ok(())), "it selects no node");
        assert_eq!(outcome(&input, &state(2, 1, 1)), Some(Err("a: LroOn: because".to_owned())));
        let refused =
            |why: Reason| StatusInput { rejection: Some(Problem::new(why, "x")), ..StatusInput::default() };
        assert_eq!(outcome(&refused(Reason::Invalid), &state(2, 2, 0)), Some(Err("Invalid: x".to_owned())));
        assert_eq!(outcome(&refused(Reason::MassDeletion), &state(2, 2, 0)), Some(Ok(())), "it is enforced");
    }
}
