//! Tests that a flow stays on the node that has answered it, and that forged flows get no such place.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_e2e::harness::cluster::{Cluster, Release, output};

use super::Lan;
use super::floods::Packets;
use crate::cluster::lan_client::{Client, Connection, Session};
use crate::cluster::{NODES, install, smoke, upgrades};

/// Selects the forged sources of a flood.
const FORGED: &str = "-s 100.64.0.0/10";

pub(super) fn udp_sessions_stay_on_their_pod_while_new_ones_follow_the_weights(lan: &Lan) {
    lan.add_pod("first", NODES[0]);
    let vip = lan.expose_with_udp("game", "Local");
    let mut sessions = lan.client.open_sessions(vip, 300).unwrap();
    lan.add_pod("second", NODES[1]);
    lan.add_pod("third", NODES[2]);
    assert_stay(&sessions, Duration::from_secs(8), "a scale-up");
    let newcomers = lan.client.open_sessions(vip, 90).unwrap();
    let at_new_pods = newcomers.iter().filter(|session| session.pod != "first").count();
    assert!(at_new_pods >= 42, "the new pods got {at_new_pods} of 90 new sessions");
    sessions.extend(newcomers);

    let stop = "touch /run/hold-kube-proxy; kill $(cat /run/kube-proxy.pid)";
    lan.cluster.on_node(NODES[1], &["/usr/bin/sh", "-c", stop]).unwrap();
    assert_stay(&sessions, Duration::from_secs(20), "kube-proxy's absence");
    lan.cluster.on_node(NODES[1], &["/usr/bin/rm", "/run/hold-kube-proxy"]).unwrap();
    assert_stay(&sessions, Duration::from_secs(8), "kube-proxy's return");

    // The pod serves for three seconds after SIGTERM.
    lan.kubectl("delete pod first --wait=false");
    assert_stay(&sessions, Duration::from_secs(2), "a pod's termination");
    lan.kubectl("delete pod first --ignore-not-found");
    lan.wait("the other pods take the sessions over", || {
        sessions.iter().all(|session| session.request().is_ok_and(|pod| pod != "first"))
    });
}

#[track_caller]
fn assert_stay(sessions: &[Session], duration: Duration, during: &str) {
    let end = Instant::now() + duration;
    for session in sessions.iter().cycle().take_while(|_| Instant::now() < end) {
        assert_eq!(session.request().ok().as_ref(), Some(&session.pod), "during {during}");
        sleep(Duration::from_millis(1));
    }
}

pub(super) fn an_ack_flood_is_dropped_after_a_scale_up(lan: &Lan) {
    lan.protect();
    lan.add_pod("first", NODES[0]);
    let used = lan.expose("used", "Local", json!({}));
    let unused = lan.create_service("unused", "Local", json!({}));
    let mut held = lan.open(&[used], 20);
    lan.add_pod("second", NODES[1]);
    let reaches_second = || lan.open(&[used], 10).iter().any(|connection| connection.pod == "second");
    lan.wait("the second pod gets connections", reaches_second);
    lan.on_all_nodes(&format!("-t raw -I PREROUTING {FORGED}"));
    for vip in [used, unused] {
        lan.assert_acks_are_dropped(vip);
        lan.check(&mut held, "an ACK flood");
    }
    lan.on_all_nodes(&format!("-t raw -D PREROUTING {FORGED}"));
    lan.kubectl("delete xdpprotection all");
}

impl Lan {
    /// Runs iptables on each node, and returns the outputs.
    fn on_all_nodes(&self, arguments: &str) -> Vec<String> {
        let run = |node| output(self.cluster.netns(node).command("iptables").args(arguments.split(' ')));
        NODES.into_iter().map(|node| run(node).unwrap()).collect()
    }

    fn assert_acks_are_dropped(&self, vip: SocketAddr) {
        let packets = |rule: &String| rule.split_whitespace().next().unwrap().parse::<u64>().unwrap();
        let arrived = || self.on_all_nodes("-t raw -nvxL PREROUTING 1").iter().map(packets).sum::<u64>();
        let at_start = arrived();
        self.while_sending(Packets::Acks, vip, || {
            self.wait("the flood reaches a kernel", || arrived() > at_start);
            // The flood has 4,000 packets in this time.
            self.wait(&format!("nine tenths of the flood at {vip} are dropped"), || {
                let before = arrived();
                sleep(Duration::from_secs(2));
                arrived() - before < 400
            });
        });
    }
}

mod slow {
    mod upgrade {
        use super::super::*;

        fn lan_of_the_previous_release() -> Lan {
            let releases = [Release::this().unwrap(), upgrades::previous_release().unwrap()];
            let cluster = Cluster::with_nodes("slg", &NODES, &releases).unwrap();
            let client = Client::join_lan(&cluster);
            Client::enable_tunnels(&cluster, &NODES);
            install::prepare_nodes(&cluster, &NODES);
            smoke::helm_with_defaults(&cluster, "install", &upgrades::previous_chart(), true);
            let lan = Lan { client, image: cluster.load_web_image().unwrap(), cluster };
            lan.kubectl("create namespace lan");
            lan
        }

        #[test]
        fn connections_and_sessions_survive_an_upgrade_and_a_rollback_during_a_drain() {
            let lan = lan_of_the_previous_release();
            lan.add_pod("first", NODES[0]);
            let vips = [lan.expose_with_udp("local", "Local"), lan.expose_with_udp("cluster", "Cluster")];
            let open_sessions =
                || vips.map(|vip| lan.client.open_sessions(vip, 30).unwrap()).into_iter().flatten();
            let mut idle = lan.open(&vips, 30);
            let mut sessions = Vec::from_iter(open_sessions());
            assert_stay(&sessions, Duration::from_secs(4), "a quiet time");
            lan.add_pod("second", NODES[1]);
            assert_stay(&sessions, Duration::from_secs(8), "a scale-up");
            idle.extend(lan.open(&vips, 30));
            let mut busy = lan.open(&vips, 10);
            sessions.extend(open_sessions());

            use_during(&lan, &sessions, &mut busy, "the upgrade", |cluster| {
                smoke::helm_with_defaults(cluster, "upgrade", &install::chart(), true);
                upgrades::wait_until_rolled_out(cluster);
            });
            lan.add_pod("third", NODES[2]);
            assert_stay(&sessions, Duration::from_secs(8), "a scale-up after the upgrade");
            lan.check(&mut busy, "the upgrade");
            lan.check(&mut idle, "the upgrade");

            idle.extend(lan.open(&vips, 30));
            sessions.extend(open_sessions());
            use_during(&lan, &sessions, &mut busy, "the rollback", upgrades::roll_back);
            lan.check(&mut busy, "the rollback");
            lan.check(&mut idle, "the rollback");
        }

        /// Requires an answer to every request while `replace` replaces the release, and for a while afterwards.
        fn use_during(
            lan: &Lan,
            sessions: &[Session],
            busy: &mut Vec<Connection>,
            what: &str,
            replace: fn(&Cluster),
        ) {
            std::thread::scope(|scope| {
                let replacing = scope.spawn(|| replace(&lan.cluster));
                while !replacing.is_finished() {
                    assert_stay(sessions, Duration::from_secs(1), what);
                    lan.check(busy, &format!("a part of {what}"));
                }
            });
            assert_stay(sessions, Duration::from_secs(10), &format!("the time after {what}"));
        }
    }
}
