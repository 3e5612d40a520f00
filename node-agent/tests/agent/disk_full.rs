//! Tests of the agent on a full disk, using a small dedicated file system.

use std::fs::File;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::Signal;
use sluice_proto::v1::VerdictStage;

use crate::confirm_timeout::{plan_with_confirm_timeout, wait_for_rollback, wait_for_wan_ping};
use crate::network::{CONTROL, Network, WAN, eventually};
use crate::operator::Operator;
use crate::plans::drops_ping;
use crate::{Node, enforce_and_stop, fully_programmed, hello};

/// An 8 MiB tmpfs, which is unmounted on drop.
struct Disk(PathBuf);

impl Disk {
    fn mount_at(path: PathBuf) -> Disk {
        mount(Some("tmpfs"), &path, Some("tmpfs"), MsFlags::empty(), Some("size=8m"))
            .expect("mount the tmpfs");
        Disk(path)
    }

    fn fill(&self) {
        let mut filler = File::create(self.filler()).expect("create the filler file");
        while filler.write_all(&[0; 4096]).is_ok() {}
    }

    fn free_space(&self) {
        std::fs::remove_file(self.filler()).expect("remove the filler file");
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        _ = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

#[test]
fn node_that_lost_its_state_stays_filtered_while_the_disk_is_full() {
    let Some(network) = Network::new("full") else { return };
    let node = Node::new(&network);
    enforce_and_stop(&network, &node);
    let disk = Disk::mount_at(node.dir.path().join("state"));
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.wait_for(hello).await;
        disk.fill();
        // The plan is too large for the free pages inside the store's file.
        let mut large = drops_ping(2, "eth0");
        large.balancers.balancer_nodes =
            (0..100_000).map(|node| IpAddr::V4(Ipv4Addr::from_bits(node))).collect();
        operator.plan(1, &large);
        let verdict = operator.verdict(1).await;
        assert_eq!((verdict.stage(), verdict.reason.as_str()), (VerdictStage::Rejected, "StateNotKept"));
        assert!(!network.control_answers_ping());

        disk.free_space();
        assert_eq!(operator.wait_for(fully_programmed).await, large.hash());
        operator.stop().await;
    });
}

mod slow {
    use super::*;

    #[test]
    fn unconfirmed_plan_is_rolled_back_on_a_full_disk() {
        let Some(network) = Network::new("noroom") else { return };
        let node = Node::new(&network);
        let state = node.dir.path().join("state");
        std::fs::create_dir_all(&state).expect("create the directory");
        let disk = Disk::mount_at(state);
        network.in_hub(async {
            let mut operator = Operator::start(node.dir.path()).await;
            let agent = node.start();
            let previous = operator.plan(1, &drops_ping(1, "nothere0"));
            assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
            let mut large = plan_with_confirm_timeout(10_000);
            large.balancers.balancer_nodes =
                (0..100_000).map(|node| IpAddr::V4(Ipv4Addr::from_bits(node))).collect();
            let newest = operator.plan(2, &large);
            assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
            network.unplug("eth0");
            disk.fill();
            wait_for_wan_ping(&network, true);
            network.plug("eth0", CONTROL);
            wait_for_rollback(&mut operator, previous, newest).await;
            assert!(network.answers_ping(WAN));

            // The agent does not report when a heartbeat makes the rollback final, so sleep instead.
            disk.free_space();
            tokio::time::sleep(std::time::Duration::from_secs(3)).await;
            assert!(agent.end(Signal::SIGKILL).code().is_none());
            operator.stop().await;
        });
        let _agent = node.start();
        eventually("the restarted agent to roll back the stored plan", || {
            node.log().matches("rolling back to the previous plan").count() == 2
        });
        wait_for_wan_ping(&network, true);
    }
}
