//! Filters the admin API's results by the caller's RBAC permissions.

use std::collections::{BTreeMap, BTreeSet};

use sluice_crds::{GROUP, Kind};
use sluice_index::ObjectKey;
use tonic::Status;

use super::auth::Principal;
use crate::fleet_status::FleetStatus;

/// The namespaces in which a caller may list each kind. A kind without an entry is hidden.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visibility(BTreeMap<Kind, Namespaces>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Namespaces {
    All,
    Only(BTreeSet<String>),
}

impl Visibility {
    /// # Errors
    /// The caller may see nothing, so an empty list would mislead; or the access review failed.
    pub async fn of(principal: &Principal, fleet_status: &FleetStatus) -> Result<Visibility, Status> {
        let mut visible = BTreeMap::new();
        for kind in listed_kinds() {
            if let Some(allowed) = namespaces(principal, kind, fleet_status).await? {
                visible.insert(kind, allowed);
            }
        }
        if visible.is_empty() { Err(denied(principal)) } else { Ok(Visibility(visible)) }
    }

    pub fn allows(&self, key: &ObjectKey) -> bool {
        match self.0.get(&key.kind) {
            Some(Namespaces::All) => true,
            Some(Namespaces::Only(allowed)) => allowed.contains(&key.namespace),
            None => false,
        }
    }

    /// Whether the caller may list this kind in every namespace.
    pub fn allows_all(&self, kind: Kind) -> bool {
        self.0.get(&kind) == Some(&Namespaces::All)
    }

    /// Only the balancers of these namespaces.
    #[cfg(test)]
    pub fn of_namespaces<const N: usize>(namespaces: [&str; N]) -> Visibility {
        Visibility([(Kind::XdpLoadBalancer, Namespaces::Only(namespaces.map(str::to_owned).into()))].into())
    }

    #[cfg(test)]
    pub fn all() -> Visibility {
        Visibility(listed_kinds().map(|kind| (kind, Namespaces::All)).collect())
    }
}

/// Returns the kinds that appear among the policies.
fn listed_kinds() -> impl Iterator<Item = Kind> {
    Kind::declared().chain([Kind::XdpMitigation])
}

/// Asks cluster-wide first, then for each namespace that has an object of this kind.
async fn namespaces(
    principal: &Principal,
    kind: Kind,
    fleet_status: &FleetStatus,
) -> Result<Option<Namespaces>, Status> {
    if principal.may("list", kind, None).await? {
        return Ok(Some(Namespaces::All));
    }
    let objects = fleet_status.objects.keys().filter(|key| key.kind == kind && kind.is_namespaced());
    let mut allowed = BTreeSet::new();
    for namespace in objects.map(|key| key.namespace.clone()).collect::<BTreeSet<_>>() {
        if principal.may("list", kind, Some(&namespace)).await? {
            allowed.insert(namespace);
        }
    }
    Ok((!allowed.is_empty()).then_some(Namespaces::Only(allowed)))
}

fn denied(principal: &Principal) -> Status {
    let example = Kind::XdpFilter.plural();
    Status::permission_denied(format!("{principal} may list no kind of policy, such as {example}.{GROUP}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_sees_the_kinds_and_namespaces_that_it_may_list() {
        let visibility = Visibility::of_namespaces(["web"]);
        assert!(visibility.allows(&ObjectKey::new(Kind::XdpLoadBalancer, "web", "shop")));
        assert!(!visibility.allows(&ObjectKey::new(Kind::XdpLoadBalancer, "mail", "mx")));
        for &kind in Kind::ALL.iter().filter(|kind| **kind != Kind::XdpLoadBalancer) {
            let key = ObjectKey::new(kind, "web", "shop");
            assert!(!visibility.allows(&key), "permission for balancers shows a {kind}");
            assert!(Visibility([(kind, Namespaces::All)].into()).allows(&key));
        }
    }

    #[tokio::test]
    async fn the_administrator_sees_everything() {
        let visibility = Visibility::of(&Principal::Administrator, &FleetStatus::default()).await.unwrap();
        assert_eq!(visibility, Visibility::all());
    }
}
