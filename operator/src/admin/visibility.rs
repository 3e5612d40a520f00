//! The policies of a view that a caller may see.

use std::collections::BTreeSet;

use sluice_crds::{GROUP, Kind};
use sluice_index::ObjectKey;
use tonic::Status;

use crate::admin::auth::Principal;
use crate::fleet_status::FleetStatus;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visibility {
    pub filters: bool,
    sets: bool,
    balancers: Namespaces,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Namespaces {
    All,
    Only(BTreeSet<String>),
}

impl Visibility {
    /// Asks for each kind, and for balancers namespace by namespace where the caller may not list all of them.
    ///
    /// # Errors
    /// Not one policy may be seen, so an empty list would read as "there are none"; or nobody could be asked.
    pub async fn of(principal: &Principal, fleet_status: &FleetStatus) -> Result<Visibility, Status> {
        let filters = principal.may("list", Kind::XdpFilter, None).await?;
        let sets = principal.may("list", Kind::XdpAddressSet, None).await?;
        let visibility = Visibility { filters, sets, balancers: balancers(principal, fleet_status).await? };
        if !visibility.is_empty() {
            return Ok(visibility);
        }
        let [filters, sets, balancers] =
            [Kind::XdpFilter, Kind::XdpAddressSet, Kind::XdpLoadBalancer].map(Kind::plural);
        Err(Status::permission_denied(format!(
            "{principal} may list neither {filters}.{GROUP} nor {sets}.{GROUP} nor, in any namespace that has some, \
             {balancers}.{GROUP}"
        )))
    }

    pub fn allows(&self, key: &ObjectKey) -> bool {
        if key.kind == Kind::XdpFilter.name() {
            return self.filters;
        }
        if key.kind == Kind::XdpAddressSet.name() {
            return self.sets;
        }
        match &self.balancers {
            Namespaces::All => true,
            Namespaces::Only(allowed) => allowed.contains(&key.namespace),
        }
    }

    /// Filters and sets of nobody, and the balancers of these namespaces.
    #[cfg(test)]
    pub fn of_namespaces<const N: usize>(namespaces: [&str; N]) -> Visibility {
        let balancers = Namespaces::Only(namespaces.map(str::to_owned).into());
        Visibility { filters: false, sets: false, balancers }
    }

    #[cfg(test)]
    pub fn all() -> Visibility {
        Visibility { filters: true, sets: true, balancers: Namespaces::All }
    }

    fn is_empty(&self) -> bool {
        !self.filters
            && !self.sets
            && matches!(&self.balancers, Namespaces::Only(allowed) if allowed.is_empty())
    }
}

async fn balancers(principal: &Principal, fleet_status: &FleetStatus) -> Result<Namespaces, Status> {
    if principal.may("list", Kind::XdpLoadBalancer, None).await? {
        return Ok(Namespaces::All);
    }
    let mut allowed = BTreeSet::new();
    for namespace in namespaces(fleet_status) {
        if principal.may("list", Kind::XdpLoadBalancer, Some(namespace)).await? {
            allowed.insert(namespace.to_owned());
        }
    }
    Ok(Namespaces::Only(allowed))
}

fn namespaces(fleet_status: &FleetStatus) -> BTreeSet<&str> {
    let balancers = fleet_status.objects.keys().filter(|key| key.kind == Kind::XdpLoadBalancer.name());
    balancers.map(|key| key.namespace.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_sees_the_kinds_and_namespaces_that_it_may_list() {
        let visibility = Visibility::of_namespaces(["web"]);
        assert!(visibility.allows(&ObjectKey::new(Kind::XdpLoadBalancer, "web", "shop")));
        assert!(!visibility.allows(&ObjectKey::new(Kind::XdpLoadBalancer, "mail", "mx")));
        assert!(!visibility.allows(&ObjectKey::new(Kind::XdpFilter, "", "edge")));
        let set = ObjectKey::new(Kind::XdpAddressSet, "", "scanners");
        assert!(!visibility.allows(&set) && Visibility { sets: true, ..visibility.clone() }.allows(&set));
        assert!(!visibility.is_empty());
        assert!(Visibility::of_namespaces([]).is_empty());
    }

    #[tokio::test]
    async fn the_administrator_sees_everything() {
        let visibility = Visibility::of(&Principal::Administrator, &FleetStatus::default()).await.unwrap();
        assert_eq!(visibility, Visibility::all());
    }
}
