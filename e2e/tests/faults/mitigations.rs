//! Tests DDoS protection while the leader of three replicas fails.

use std::time::Duration;

use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{PROTECTION, SERVER, protection};
use sluice_frames::floods::Flood;
use sluice_testkit::process::eventually;

use super::PATIENCE;
use super::hosts::Hosts;

/// Longer than the deadline that the first leader sets.
const AFTER_FAILURE: Duration = Duration::from_secs(24);

mod slow {
    use super::*;

    #[test]
    fn a_new_leader_renews_a_mitigation_and_detects_another_flood() {
        let (mut fleet, _directory) = crate::faults::fleet("slfm", 1);
        let mut hosts = Hosts::build(&mut fleet);
        fleet.write_policy("protection.yaml", &protection(&["holdDown: 10s"])).unwrap();
        (0..3).for_each(|host| hosts.start(&fleet, host));
        let (leader, _) = hosts.wait_for_leader(&fleet);
        fleet.start_agent(0).unwrap();
        fleet.wait_ready(PROTECTION, 1, "", PATIENCE).unwrap();

        // Reflection floods need no baseline.
        let mut flooding = Flooding::of(&fleet, Flood::Ntp, SERVER).unwrap();
        eventually(PATIENCE, || Ok(flooding.outcome())).unwrap();
        hosts.0[leader].replica = None;
        // The trickle is 0.4 % of this flood.
        assert!(flooding.share_dropped_during(AFTER_FAILURE) > 0.99);
        drop(flooding);

        let mut flooding = Flooding::of(&fleet, Flood::Memcached, SERVER).unwrap();
        eventually(PATIENCE, || Ok(flooding.outcome())).unwrap();
    }
}
