//! Tests three replicas under host failures: power loss, a full disk and a slow link.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use sluice_e2e::harness::disk::Disk;
use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::harness::process::{eventually, tail};
use sluice_e2e::traffic::Traffic;

use super::fault_proxy::{ALL, NONE};
use super::hosts::Hosts;
use super::probes::{self, Probes};
use super::{PATIENCE, finish, flow};

/// Nobody closes a connection: it has to be noticed.
#[test]
fn an_agent_whose_replica_loses_its_power_is_on_another_within_three_seconds() {
    let (mut fleet, _directory) = super::fleet("slfh", 1);
    let mut hosts = Hosts::build(&mut fleet);
    let cables = hosts.0.each_ref().map(|host| host.cable(&fleet));
    let (mut hash, probes, traffic) = start(&mut fleet, &mut hosts);
    let mut times = Vec::new();
    for version in 1..=3 {
        let lost = eventually(PATIENCE, || Ok(hosts.dialled(&fleet))).unwrap();
        cables[lost].loses(ALL);
        let begun = Instant::now();
        hosts.0[lost].replica = None;
        let next = eventually(PATIENCE, || Ok(hosts.dialled(&fleet).filter(|host| *host != lost))).unwrap();
        times.push(begun.elapsed());

        fleet.asked = hosts.0[next].address;
        hash = edit(&fleet, &hash, version, 0);
        probes.assert_newest(version);
        cables[lost].loses(NONE);
        hosts.start(&fleet, lost);
        hosts.agree(&fleet);
        // One that lost a stream so young suspects its network, and has more patience with the next.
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

#[test]
fn the_edit_that_finds_the_disk_of_the_leader_full_is_decided_by_the_others() {
    let (mut fleet, _directory) = super::fleet("slfd", 1);
    let mut hosts = Hosts::build(&mut fleet);
    let disks = hosts.0.each_ref().map(|host| Disk::at(host.data.clone()).unwrap());
    let (first, probes, traffic) = start(&mut fleet, &mut hosts);
    let (full, _) = hosts.agree(&fleet);
    let other = (full + 1) % 3;

    disks[full].fill().unwrap();
    fleet.asked = hosts.0[other].address;
    let second = edit(&fleet, &first, 1, 30_000);
    probes.assert_newest(1);
    let replica = hosts.0[full].replica.as_mut().unwrap();
    let (status, said) = (replica.wait(PATIENCE).unwrap(), tail(&replica.log(), 1));
    assert!(!status.success() && said.contains("No space left on device"), "{status}: {said}");

    // Its store is whole: the next edit needs its vote.
    disks[full].make_room().unwrap();
    hosts.start(&fleet, full);
    hosts.agree(&fleet);
    (hosts.0[other].replica, fleet.asked) = (None, hosts.0[full].address);
    edit(&fleet, &second, 2, 0);
    probes.assert_newest(2);
    flow(&traffic);
    finish(traffic);
}

/// A megabyte for each of two others at 4 Mbit/s, as 25 MB are at 100 Mbit/s: twice as long as they wait for a silent leader.
#[test]
fn what_takes_seconds_to_reach_the_others_is_agreed_on_under_one_leader() {
    let (mut fleet, _directory) = super::fleet("slft", 1);
    let mut hosts = Hosts::build(&mut fleet);
    hosts.0.iter().for_each(|host| host.cable(&fleet).carries("4mbit"));
    let (first, probes, traffic) = start(&mut fleet, &mut hosts);
    let (before, begun) = (hosts.agree(&fleet), Instant::now());
    edit(&fleet, &first, 1, 200_000);
    println!("Ready after {:?}", begun.elapsed());
    probes.assert_newest(1);
    assert_eq!(hosts.agree(&fleet), before, "who decides, and in which term");
    flow(&traffic);
    finish(traffic);
}

/// As [`super::watch`], of the set.
fn start(fleet: &mut Fleet, hosts: &mut Hosts) -> (String, Probes, Traffic) {
    probes::write_objects(fleet);
    (0..3).for_each(|host| hosts.start(fleet, host));
    hosts.agree(fleet);
    fleet.start_agent(0).unwrap();
    super::watch(fleet, "newest")
}

/// A version of the set with so many more addresses; its hash once it is Ready.
fn edit(fleet: &Fleet, before: &str, version: u8, ballast: u32) -> String {
    let ballast = (0..ballast).map(|number| format!("{}\n", Ipv4Addr::from(0x6440_0000 + 5 * number)));
    fleet.write_policy("newest.txt", &(probes::list(version) + &ballast.collect::<String>())).unwrap();
    fleet.wait_ready("newest", 1, before, 2 * PATIENCE).unwrap().hash
}
