//! Evens out the VIPs of a link after they have gathered on some nodes, so that no NIC and no failure has all of them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::claim::priority;
use crate::election::{Context, Election};

/// A node takes at most one VIP in this time. The owner has yielded by then, and the broadcasts stay below the ARP limit.
pub const SPREAD_INTERVAL: Duration = Duration::from_secs(1);

/// Takes one VIP from the busiest owner, if that has at least two more than this node. A smaller difference would only be reversed.
pub fn take_one(elections: &mut BTreeMap<IpAddr, Election>, context: &Context) {
    let own_count = elections.values().filter(|election| election.tenure().is_some()).count();
    let mut counts = context.peers.vip_counts(context.now);
    counts.retain(|_, count| *count >= own_count + 2);
    if counts.is_empty() {
        return;
    }
    let choices = elections.iter_mut().filter_map(|(vip, election)| {
        let count = *counts.get(&election.owner_to_relieve(context)?)?;
        Some(((count, priority(*vip, context.mac)), election))
    });
    if let Some((_, election)) = choices.max_by_key(|(rank, _)| *rank) {
        election.displace_owner(context);
    }
}
