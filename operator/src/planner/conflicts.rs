//! Leaves out the objects of a class that cannot run beside an older one.

use std::borrow::Cow;
use std::sync::Arc;

use sluice_index::Class;
use sluice_policy::{AttachMode, BgpPeer, Filter, Hook, Interfaces, ObjectRef};
use sluice_problem::{Problem, Reason};

use super::classes::Planner;
use super::kept::is_kept;

impl Planner<'_> {
    pub(super) fn without_conflicts<'c>(&mut self, key: &str, class: &'c Class) -> Cow<'c, Class> {
        let forces_mode = |filter: &&Arc<Filter>| {
            filter.hook == Hook::Xdp && [AttachMode::Native, AttachMode::Generic].contains(&filter.attach)
        };
        let mut losers = self.losers(class.bgp_peers.iter(), |peer| &peer.object, same_router);
        losers.extend(self.losers(
            class.filters.iter().filter(forces_mode),
            |filter| &filter.object,
            other_mode,
        ));
        if losers.is_empty() {
            return Cow::Borrowed(class);
        }
        let mut class = class.clone();
        for (uid, problem) in losers {
            class.bgp_peers.retain(|peer| peer.object.uid != uid);
            class.filters.retain(|filter| filter.object.uid != uid);
            self.fleet_plan.unfit.insert((key.to_owned(), uid), problem);
        }
        Cow::Owned(class)
    }

    /// Admits the kept objects and then the others from the oldest on, and returns the uid of each one that conflicts with an admitted one.
    fn losers<'o, T: 'o>(
        &self,
        objects: impl Iterator<Item = &'o Arc<T>>,
        object: fn(&T) -> &ObjectRef,
        conflict: fn(&T, &T) -> Option<Problem>,
    ) -> Vec<(String, Problem)> {
        let mut objects: Vec<&T> = objects.map(AsRef::as_ref).collect();
        objects.sort_by_key(|candidate| {
            let ObjectRef { uid, name, .. } = object(candidate);
            let arrived_at = self.snapshot.arrivals.get(uid).copied().unwrap_or(i64::MAX);
            (!is_kept(object(candidate)), arrived_at, name)
        });

        let mut admitted = Vec::new();
        let mut losers = Vec::new();
        for newer in objects {
            match admitted.iter().find_map(|older| conflict(*older, newer)) {
                Some(why) => losers.push((object(newer).uid.clone(), why)),
                None => admitted.push(newer),
            }
        }
        losers
    }
}

fn same_router(older: &BgpPeer, newer: &BgpPeer) -> Option<Problem> {
    if older.settings.address != newer.settings.address {
        return None;
    }
    let message = format!(
        "spec.address: XdpBgpPeer {} has the same address on this node: delete one, or select other nodes",
        older.object.name
    );
    Some(Problem::new(Reason::SessionDown, message))
}

/// Returns the conflict if two filters force different attach modes on one interface.
///
/// Only a node can tell whether a name and a pattern or the default route are one interface. Its agent reports those conflicts.
fn other_mode(older: &Filter, newer: &Filter) -> Option<Problem> {
    if older.attach == newer.attach {
        return None;
    }
    let shared = shared_interface(&older.interfaces, &newer.interfaces)?;
    let (native, generic) = if older.attach == AttachMode::Native { (older, newer) } else { (newer, older) };
    let message = format!(
        "interface {shared} is selected with attach.mode Native by {} and with Generic by {}: the older one stays, so change this one",
        native.object.name, generic.object.name
    );
    Some(Problem::new(Reason::AttachModeConflict, message))
}

/// Describes an interface that both selectors name in the same way.
fn shared_interface<'a>(older: &'a Interfaces, newer: &Interfaces) -> Option<&'a str> {
    if let Some(name) = older.names.iter().find(|name| newer.names.contains(name)) {
        return Some(name);
    }
    if let Some(pattern) = older.patterns.iter().find(|pattern| newer.patterns.contains(pattern)) {
        return Some(pattern);
    }
    let has_uplink = |selector: &Interfaces| selector.default_route || selector.outward;
    (has_uplink(older) && has_uplink(newer)).then_some("with the default route")
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use sluice_index::Capabilities;

    use super::super::capability_tests::{Operator, filter};

    #[test]
    fn a_newer_filter_with_another_attach_mode_has_no_effect() {
        let with_mode = |name, mode| {
            let mut object = filter(name, "Xdp", 1);
            object["spec"]["attach"] = json!({"mode": mode});
            object
        };
        let mut operator = Operator::with(&[("a", Capabilities::default())]);
        operator.save(&[with_mode("working", "Native")]);
        operator.save(&[with_mode("another", "Generic"), with_mode("working", "Native")]);
        assert_eq!(operator.has("a").unwrap(), ["working 1"]);
        assert_eq!(operator.planned.unfit.len(), 1);
        operator.save(&[with_mode("another", "Generic")]);
        assert_eq!(operator.has("a").unwrap(), ["another 1"]);
    }
}
