//! Tests three replicas under host failures: power loss, a full disk and a slow link.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::traffic::Traffic;
use sluice_testkit::disk::Disk;
use sluice_testkit::process::{eventually, tail};

use super::fault_proxy::{ALL, NONE};
use super::hosts::Hosts;
use super::probes::{self, Probes};
use super::{PATIENCE, finish, flow};

/// Starts the replicas and the agent, then calls [`super::watch`] for the address set.
fn start(fleet: &mut Fleet, hosts: &mut Hosts) -> (String, Probes, Traffic) {
    probes::write_objects(fleet);
    (0..3).for_each(|host| hosts.start(fleet, host));
    hosts.wait_for_leader(fleet);
    fleet.start_agent(0).unwrap();
    super::watch(fleet, "newest")
}

/// Writes a version of the set with `ballast` extra addresses, and returns its hash once it is Ready.
fn edit(fleet: &Fleet, before: &str, version: u8, ballast: u32) -> String {
    let ballast = (0..ballast).map(|number| format!("{}\n", Ipv4Addr::from(0x6440_0000 + 5 * number)));
    fleet.write_policy("newest.txt", &(probes::list(version) + &ballast.collect::<String>())).unwrap();
    fleet.wait_ready("newest", 1, before, 2 * PATIENCE).unwrap().hash
}

mod slow {
    use super::*;

    #[test]
    fn other_replicas_commit_an_edit_when_the_leaders_disk_is_full() {
        let (mut fleet, _directory) = crate::faults::fleet("slfd", 1);
        let mut hosts = Hosts::build(&mut fleet);
        let disks = hosts.0.each_ref().map(|host| Disk::at(host.data.clone()).unwrap());
        let (first, probes, traffic) = start(&mut fleet, &mut hosts);
        let (full, _) = hosts.wait_for_leader(&fleet);
        let other = (full + 1) % 3;

        disks[full].fill().unwrap();
        fleet.asked = hosts.0[other].address;
        let second = edit(&fleet, &first, 1, 30_000);
        probes.assert_newest(1);
        let replica = hosts.0[full].replica.as_mut().unwrap();
        let status = replica.wait(PATIENCE).unwrap();
        // Other tasks can still log while the process exits.
        let said = tail(&replica.log(), 5);
        assert!(!status.success() && said.contains("No space left on device"), "{status}: {said}");

        // The next edit needs the old leader's vote, which shows that its store is intact.
        disks[full].make_room().unwrap();
        hosts.start(&fleet, full);
        hosts.wait_for_leader(&fleet);
        (hosts.0[other].replica, fleet.asked) = (None, hosts.0[full].address);
        edit(&fleet, &second, 2, 0);
        probes.assert_newest(2);
        flow(&traffic);
        finish(traffic);
    }

    /// Sending 1 MB to each of two followers at 4 Mbit/s takes as long as 25 MB at 100 Mbit/s. That is twice the election timeout.
    #[test]
    fn slow_replication_causes_no_leader_change() {
        let (mut fleet, _directory) = crate::faults::fleet("slft", 1);
        let mut hosts = Hosts::build(&mut fleet);
        hosts.0.iter().for_each(|host| host.link(&fleet).limit_rate("4mbit"));
        let (first, probes, traffic) = start(&mut fleet, &mut hosts);
        let (before, begun) = (hosts.wait_for_leader(&fleet), Instant::now());
        edit(&fleet, &first, 1, 200_000);
        println!("Ready after {:?}", begun.elapsed());
        probes.assert_newest(1);
        assert_eq!(hosts.wait_for_leader(&fleet), before, "the leader and the term are unchanged");
        flow(&traffic);
        finish(traffic);
    }

    mod alone {
        use super::*;

        /// The connection is never closed, so the agent must detect the failure by timeout.
        #[test]
        fn an_agent_fails_over_within_three_seconds_of_a_power_loss() {
            let (mut fleet, _directory) = crate::faults::fleet("slfh", 1);
            let mut hosts = Hosts::build(&mut fleet);
            let links = hosts.0.each_ref().map(|host| host.link(&fleet));
            let (mut hash, probes, traffic) = start(&mut fleet, &mut hosts);
            let mut times = Vec::new();
            for version in 1..=3 {
                let lost = eventually(PATIENCE, || Ok(hosts.dialled(&fleet))).unwrap();
                links[lost].set_loss(ALL);
                let begun = Instant::now();
                hosts.0[lost].replica = None;
                let next =
                    eventually(PATIENCE, || Ok(hosts.dialled(&fleet).filter(|host| *host != lost))).unwrap();
                times.push(begun.elapsed());

                fleet.asked = hosts.0[next].address;
                hash = edit(&fleet, &hash, version, 0);
                probes.assert_newest(version);
                links[lost].set_loss(NONE);
                hosts.start(&fleet, lost);
                hosts.wait_for_leader(&fleet);
                // Restart the agent, because it raises its timeout after losing a stream this early.
                fleet.edges[0].agent = None;
                fleet.start_agent(0).unwrap();
                hash = edit(&fleet, &hash, 10 + version, 0);
            }
            times.sort();
            println!("on another replica after {times:?}");
            assert!(times[1] < Duration::from_secs(3), "the median of {times:?}");
            flow(&traffic);
            finish(traffic);
        }
    }
}
