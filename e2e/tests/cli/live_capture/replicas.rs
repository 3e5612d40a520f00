//! Tests captures whose clients and agents are connected to followers.

use std::fs::File;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::simple;
use sluice_proto::v1::ListRequest;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;
use sluice_testkit::process::{Process, eventually, program, run};
use tempfile::TempDir;

use super::{EDGE, finish, start, wait_for};
use crate::cli::fleet::{Cli, PATIENCE, send};

/// Longer than the interval and the timeout of the operator's keep-alives together.
const PAUSE: Duration = Duration::from_secs(55);

/// Starts three replicas, and agents that connect to one follower. Returns the address of the other follower too.
fn start_fleet(prefix: &str, nodes: usize, directory: &TempDir) -> (Fleet, [Process; 3], String) {
    let mut fleet = Fleet::build(Options::unique(prefix, nodes, directory.path())).unwrap();
    fleet.write_policy("edge.yaml", EDGE).unwrap();
    sluice_pki::Directory::open(&fleet.data(), SystemTime::now()).unwrap();
    let addresses = [9451, 9452, 9453].map(|port| format!("10.80.1.1:{port}"));
    let replicas = [0, 1, 2].map(|number| {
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
        let replicas = answer.map_or_default(|answer| answer.into_inner().replicas);
        let all_vote = replicas.iter().filter(|replica| replica.votes).count() == 3;
        Ok(replicas.into_iter().find(|replica| replica.leads && all_vote).map(|replica| replica.address))
    });
    let leader = leader.unwrap();
    let followers: Vec<&String> = addresses.iter().filter(|address| **address != leader).collect();
    for edge in 0..nodes {
        fleet.edges[edge].operator.clone_from(followers[0]);
        fleet.start_agent(edge).unwrap();
    }
    fleet.wait_ready("edge", nodes as u32, "", PATIENCE).unwrap();
    (fleet, replicas, followers[1].clone())
}

fn send_8_megabytes(fleet: &Fleet, edge: u8) -> Sender {
    let (to, net) = (mac(&fleet.edges[usize::from(edge)].netns, "eth0").unwrap(), edge + 1);
    let mut frame = simple::udp([2, 0, 0, 0, 0, 9], to, [10, 80, net, 1], [10, 80, net, 2], 4000, 5353);
    frame.resize(1400, 0);
    Sender::start(&fleet.hub, &format!("to-edge-{net}"), 1500, 6000, move |_, buffer| {
        buffer[..frame.len()].copy_from_slice(&frame);
        frame.len()
    })
}

mod slow {
    use super::*;

    #[test]
    fn followers_relay_a_capture() {
        let directory = tempfile::tempdir().unwrap();
        let (fleet, _replicas, follower) = start_fleet("slcr", 1, &directory);
        let arguments = format!("--operator {follower} -c 50 udp");
        let capture = start(&fleet, "relayed", &arguments, &["edge-1: capturing on eth0"]);
        send(&fleet, 0, 5353, 50);
        assert_eq!(finish(capture).matches("-- Drop: rule flood of edge\n").count(), 50);
        let agent = fleet.edges[0].agent.as_ref().unwrap();
        eventually(PATIENCE, || Ok(agent.log().contains("the capture has ended").then_some(()))).unwrap();
        assert!(!agent.log().contains("did not renew"), "the follower passes the end on");
    }

    #[test]
    fn followers_relay_a_traffic_check() {
        let directory = tempfile::tempdir().unwrap();
        let (fleet, _replicas, follower) = start_fleet("slct", 2, &directory);
        fleet.route_between_edges().unwrap();
        let report = fleet.check_traffic(&["--operator", &follower]).unwrap();
        assert!(report.passes()[0] == 4 && report.only_says(&["XdpProtection"]), "{report:#?}");
    }

    /// Three unread streams exceed the HTTP/2 window of one connection.
    #[test]
    fn paused_readers_block_neither_other_commands_nor_signals() {
        let directory = tempfile::tempdir().unwrap();
        let (fleet, _replicas, follower) = start_fleet("slcw", 3, &directory);
        let [(resumed, mut pipe), (mut interrupted, _second), _third] = [1, 2, 3].map(|node| {
            let path = directory.path().join(format!("pipe-{node}")).display().to_string();
            run("mkfifo", &[&path]).unwrap();
            let arguments =
                format!("--operator {follower} --node edge-{node} --rate 100000 --for 5m -w {path} udp");
            let capture = start(&fleet, &format!("paused-{node}"), &arguments, &[]);
            let pipe = File::open(path).unwrap();
            wait_for(&fleet, &capture, "capturing on eth0");
            (capture, pipe)
        });
        let floods = [0, 1, 2].map(|edge| send_8_megabytes(&fleet, edge));
        floods.into_iter().for_each(|flood| assert_eq!(flood.finish().unwrap(), 6000));
        std::thread::sleep(PAUSE);
        let mut nodes = Cli(&fleet).command(&format!("nodes --operator {follower} --data"));
        nodes.arg(fleet.data());
        assert!(finish(Process::start("nodes", directory.path(), nodes).unwrap()).contains("edge-3"));

        let file = directory.path().join("resumed.pcapng").display().to_string();
        let mut output = File::create(&file).unwrap();
        let reader = std::thread::spawn(move || std::io::copy(&mut pipe, &mut output));
        let packets =
            |expression: &str| run("tcpdump", &["-nqr", &file, expression]).map(|text| text.lines().count());
        let continues = eventually(PATIENCE, || {
            send(&fleet, 0, 5354, 1);
            Ok(packets("port 5354").ok().filter(|count| *count > 0))
        });
        continues.unwrap_or_else(|error| panic!("{error}: {}", resumed.log()));
        resumed.signal(Signal::SIGTERM).unwrap();
        let log = finish(resumed);
        reader.join().unwrap().unwrap();
        assert!(log.contains(&format!("\n{} packets captured", packets("udp").unwrap())), "{log}");

        // The first signal ends the capture, and the second gives up on the reader.
        let ended = eventually(PATIENCE, || Ok(interrupted.stop(Duration::from_millis(200)).ok()));
        assert_eq!(ended.unwrap().code(), Some(1));
        assert!(
            interrupted.log().contains("interrupted before all packets were written"),
            "{}",
            interrupted.log()
        );
    }
}
