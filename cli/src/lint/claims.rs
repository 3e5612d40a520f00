//! Warns about load balancers that the operator would deny their addresses.

use ipnet::IpNet;
use sluice_admit::{Claim, Taken, grant_claims};
use sluice_lint::Warning;
use sluice_policy::AddressPool;
use sluice_problem::Reason;

use crate::policies::Policies;

/// Checks the address pools only if the files have some, because lint often runs without them. Namespace selectors count as matching.
pub fn warnings(policies: &Policies) -> Vec<(String, Warning)> {
    let mut pools = policies.pools.clone();
    let namespaces = policies.balancers.iter().map(|balancer| balancer.object.namespace.clone());
    for pool in pools.iter_mut().filter(|pool| !pool.namespace_selectors.is_empty()) {
        pool.namespaces.extend(namespaces.clone());
    }
    pools.extend(policies.fleet.address_pools.iter().map(AddressPool::from));
    // Without any pool, every address is allowed, so only conflicts between load balancers remain.
    if pools.is_empty() {
        let everything = [IpNet::V4(Default::default()), IpNet::V6(Default::default())];
        pools.push(AddressPool { ranges: everything.map(Into::into).into(), ..AddressPool::default() });
    }

    let claims = policies.balancers.iter().map(|newest| Claim { newest, active: None });
    let grants = grant_claims(claims, &pools, &Taken::default());
    let mut warnings = Vec::new();
    for balancer in &policies.balancers {
        if let Some(error) = grants.rejected.get(balancer.object.uid.as_str()) {
            let warning = Warning { rule: None, reason: Reason::AddressRejected, message: error.to_string() };
            warnings.push((balancer.object.name.clone(), warning));
        }
    }
    warnings
}
