//! Tests a capture whose client and agent are both connected to replicas that do not lead.

use std::net::SocketAddr;
use std::time::SystemTime;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::harness::process::{Process, eventually, program};
use sluice_proto::v1::ListRequest;

use super::{EDGE, finish, start};
use crate::fleet::{PATIENCE, send};

#[test]
fn followers_relay_a_capture() {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("slcr", 1, directory.path())).unwrap();
    fleet.write_policy("edge.yaml", EDGE).unwrap();
    sluice_pki::Directory::open(&fleet.data(), SystemTime::now()).unwrap();
    let addresses = [9451, 9452, 9453].map(|port| format!("10.80.1.1:{port}"));
    let _replicas = [0, 1, 2].map(|number| {
        let (name, own) = (format!("replica-{number}"), addresses[number].as_str());
        let mut command = fleet.hub.command(program("sluice-operator").unwrap());
        command.arg("--source").arg(format!("dir:{}", fleet.policies().display()));
        command.arg("--data").arg(directory.path().join(&name)).arg("--ca-dir").arg(fleet.data().join("pki"));
        command.args(["--listen", own, "--replica", own, "--replicas", &addresses.join(",")]);
        command.args(["--metrics", &format!("127.0.0.1:909{number}")]);
        Process::start(&name, directory.path(), command).unwrap()
    });
    fleet.asked = addresses[0].parse::<SocketAddr>().unwrap();
    let leader = eventually(PATIENCE, || {
        let answer =
            fleet.ask(async |mut operator| Ok(operator.list_replicas(ListRequest::default()).await?));
        let replicas = answer.map(|answer| answer.into_inner().replicas).unwrap_or_default();
        let all_vote = replicas.iter().filter(|replica| replica.votes).count() == 3;
        Ok(replicas.into_iter().find(|replica| replica.leads && all_vote).map(|replica| replica.address))
    });
    let leader = leader.unwrap();
    let followers: Vec<&String> = addresses.iter().filter(|address| **address != leader).collect();
    fleet.edges[0].operator.clone_from(followers[0]);
    fleet.start_agent(0).unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();

    let arguments = format!("--operator {} -c 50 udp", followers[1]);
    let capture = start(&fleet, "relayed", &arguments, &["edge-1: capturing on eth0"]);
    send(&fleet, 0, 5353, 50);
    assert_eq!(finish(capture).matches("-- Drop: rule flood of edge\n").count(), 50);
    let agent = fleet.edges[0].agent.as_ref().unwrap();
    eventually(PATIENCE, || Ok(agent.log().contains("the capture has ended").then_some(()))).unwrap();
    assert!(!agent.log().contains("did not renew"), "the follower passes the end on");
}
