//! Warns about load balancers that the operator would deny their addresses.

use sluice_admit::{Claim, Taken, grant_claims};
use sluice_lint::{Reason, Warning};
use sluice_plan::AddressPool;

use crate::policies::Policies;

/// Checks the address pools only if the fleet configuration has some, because lint often runs without that file.
pub fn warnings(policies: &Policies) -> Vec<(String, Warning)> {
    let everything =
        [AddressPool { prefixes: vec!["0.0.0.0/0".into(), "::/0".into()], ..AddressPool::default() }];
    let pools = &policies.fleet.address_pools[..];
    let claims = policies.balancers.iter().map(|newest| Claim { newest, active: None });
    let grants = grant_claims(claims, if pools.is_empty() { &everything } else { pools }, &Taken::default());
    let rejected = policies.balancers.iter().filter_map(|balancer| {
        let message = grants.rejected.get(balancer.object.uid.as_str())?.to_string();
        Some((balancer.object.name.clone(), Warning { rule: None, reason: Reason::AddressRejected, message }))
    });
    rejected.collect()
}
