//! Tests of the agent on a full disk, using a small dedicated file system.

use std::fs::File;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::Signal;
use sluice_proto::v1::VerdictStage;

use crate::confirm_timeout::{hears_of_taken_back, on_trial, wait_answers};
use crate::network::{CONTROL, Network, WAN, eventually};
use crate::operator::Operator;
use crate::plans::drops_ping;
use crate::{Node, enforce_and_end, hello, programmed_everywhere};

/// A file system of 8 MiB at a directory.
struct Disk(PathBuf);

impl Disk {
    fn at(path: PathBuf) -> Disk {
        mount(Some("tmpfs"), &path, Some("tmpfs"), MsFlags::empty(), Some("size=8m")).expect("mounted");
        Disk(path)
    }

    fn fill(&self) {
        let mut ballast = File::create(self.ballast()).expect("a file");
        while ballast.write_all(&[0; 4096]).is_ok() {}
    }

    fn make_room(&self) {
        std::fs::remove_file(self.ballast()).expect("removed");
    }

    fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        _ = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

#[test]
fn a_node_that_lost_its_state_stays_filtered_while_there_is_no_room_for_another() {
    let Some(network) = Network::new("full") else { return };
    let node = Node::new(&network);
    enforce_and_end(&network, &node);
    let disk = Disk::at(node.dir.path().join("state"));
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.hears(hello).await;
        disk.fill();
        // More than fits between what a full file holds.
        let mut large = drops_ping(2, "eth0");
        large.balancers.balancer_nodes =
            (0..100_000).map(|node| IpAddr::V4(Ipv4Addr::from_bits(node))).collect();
        operator.plan(1, &large);
        let verdict = operator.verdict(1).await;
        assert_eq!((verdict.stage(), verdict.reason.as_str()), (VerdictStage::Rejected, "StateNotKept"));
        assert!(!network.edge_answers());

        disk.make_room();
        assert_eq!(operator.hears(programmed_everywhere).await, large.hash());
        operator.stop().await;
    });
}

#[test]
fn a_plan_on_trial_is_undone_without_room() {
    let Some(network) = Network::new("noroom") else { return };
    let node = Node::new(&network);
    let state = node.dir.path().join("state");
    std::fs::create_dir_all(&state).expect("a directory");
    let disk = Disk::at(state);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        let before = operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        let mut large = on_trial(10_000);
        large.balancers.balancer_nodes =
            (0..100_000).map(|node| IpAddr::V4(Ipv4Addr::from_bits(node))).collect();
        let newest = operator.plan(2, &large);
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        network.unplug("eth0");
        disk.fill();
        wait_answers(&network, true);
        network.plug("eth0", CONTROL);
        hears_of_taken_back(&mut operator, before, newest).await;
        assert!(network.answers(WAN));

        // Nothing tells when a heartbeat has ended the trial.
        disk.make_room();
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        assert!(agent.end(Signal::SIGKILL).code().is_none());
        operator.stop().await;
    });
    let _agent = node.start();
    eventually("the plan on disk taken back, too", || {
        node.log().matches("rolling back to the previous plan").count() == 2
    });
    wait_answers(&network, true);
}
