//! Tests of the agent on a full disk, using a small dedicated file system.

use std::fs::File;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::Signal;
use sluice_plan::NodePlan;
use sluice_proto::v1::VerdictStage;

use crate::confirm_timeout::{plan_with_confirm_timeout, wait_for_rollback, wait_for_wan_ping};
use crate::network::{CONTROL, Network, WAN, eventually};
use crate::operator::Operator;
use crate::plans::drops_ping;
use crate::{Node, hello};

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

/// Makes a plan too large for the free pages inside the store's file.
fn enlarged(mut plan: NodePlan) -> NodePlan {
    plan.balancers.balancer_nodes = (0..100_000).map(|node| IpAddr::V4(Ipv4Addr::from_bits(node))).collect();
    plan
}

#[test]
fn plan_applies_on_a_full_disk_and_outlasts_a_restart() {
    let Some(network) = Network::new("full") else { return };
    let node = Node::new(&network);
    let state = node.dir.path().join("state");
    std::fs::create_dir_all(&state).expect("create the directory");
    let disk = Disk::mount_at(state);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        operator.plan(1, &drops_ping(1, "nothere0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        assert!(network.control_answers_ping());

        disk.fill();
        let newest = enlarged(drops_ping(2, "eth0"));
        operator.plan(2, &newest);
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        assert!(!network.control_answers_ping());
        let stopped = operator.stop().await;
        agent.end(Signal::SIGKILL);

        // The disk has only the plan that leaves eth0 open.
        let mut operator = stopped.start().await;
        operator.plan(2, &newest);
        let _agent = node.start();
        assert_eq!(operator.wait_for(hello).await.last_epoch, None);
        assert!(!node.log().contains("restored the stored plan"));
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        assert!(!network.control_answers_ping());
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
            let large = enlarged(plan_with_confirm_timeout(10_000));
            let newest = operator.plan(2, &large);
            assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
            network.unplug("eth0");
            disk.fill();
            wait_for_wan_ping(&network, true);
            network.plug("eth0", CONTROL);
            wait_for_rollback(&mut operator, previous, newest).await;
            assert!(network.answers_ping(WAN));

            disk.free_space();
            operator.stop().await;
            assert!(agent.end(Signal::SIGTERM).success(), "{}", node.log());
        });
        let _agent = node.start();
        eventually("the restarted agent to restore the previous plan", || {
            node.log().contains("restored the stored plan")
        });
        assert!(network.answers_ping(WAN));
    }
}
