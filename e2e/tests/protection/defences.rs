//! Tests that floods which copy the clients' packets are dropped, while the clients are served.

use std::net::IpAddr;

use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{FLOOD_RATE, SERVER, SERVER6, Site, protection, protection_above};
use sluice_testkit::process::eventually;

use super::{SECOND, assert_mitigated, cli, site};

/// Sends the packet with this position in a client's visit, from forged sources.
fn assert_defended(site: &Site, position: u64, server: IpAddr, vector: &str) {
    let imitation = move |number: u64| sluice_frames::clients::frame(number << 3 | position, 1 << 20, server);
    let (before, mut flooding) =
        (site.mitigations().unwrap().len(), Flooding::start(&site.fleet, imitation).unwrap());
    assert_mitigated(site, &mut flooding, vector);
    // The nodes drop the flood before the leader has a record.
    let found =
        eventually(super::PATIENCE, || Ok(site.mitigations()?.into_iter().nth(before))).unwrap().1.vector;
    drop(flooding);
    site.wait_until_all_ended().unwrap();
    assert_eq!(found, vector);
}

mod slow {
    use super::*;

    #[test]
    fn syn_and_ack_floods_like_linux_are_dropped() {
        let Some((site, _directory)) = site("pd", 2, &[("protection.yaml", &protection(&["holdDown: 1s"]))])
        else {
            return;
        };
        site.fleet.route_between_edges().unwrap();
        assert_defended(&site, 0, SERVER, "syn-challenge");
        assert_defended(&site, 0, SERVER6, "syn-challenge");
        assert_defended(&site, 1, SERVER, "out-of-state-tcp");
    }

    #[test]
    fn clients_connect_by_retransmission_if_their_resets_are_filtered() {
        let Some((site, _directory)) = site("pe", 1, &[("protection.yaml", &protection(&["holdDown: 1s"]))])
        else {
            return;
        };
        site.fleet.route_between_edges().unwrap();
        let firewall = "table inet f { chain out { type filter hook output priority 0; tcp dport 80 tcp flags rst drop; }; }";
        assert!(site.fleet.hub.command("nft").arg(firewall).status().unwrap().success());
        let imitation = |number: u64| sluice_frames::clients::frame(number << 3, 1 << 20, SERVER);
        let mut flooding = Flooding::start(&site.fleet, imitation).unwrap();
        eventually(crate::protection::PATIENCE, || Ok(flooding.outcome())).unwrap();
        let connect = || {
            let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
            socket.bind(&std::net::SocketAddr::from(([198, 18, 202, 1], 0)).into())?;
            socket.connect_timeout(
                &std::net::SocketAddr::new(SERVER, 80).into(),
                crate::protection::SECOND * 7 / 2,
            )
        };
        (0..3).for_each(|_| site.fleet.hub.spawn(connect).join().unwrap().unwrap());
    }

    mod alone {
        use super::*;

        #[test]
        fn a_thinly_spread_flood_is_proposed_enforced_and_told_as_one_attack() {
            // Each of the three nodes gets two thirds of the threshold.
            let policy = protection_above("{packetsPerSecond: 6000}", &["mode: Approve", "holdDown: 3s"]);
            let Some((site, _directory)) = site("pg", 3, &[("protection.yaml", &policy)]) else { return };
            site.fleet.route_between_edges().unwrap();
            let imitation = |number: u64| sluice_frames::clients::frame(number << 3, 1 << 20, SERVER);
            let mut flooding = Flooding::start(&site.fleet, imitation).unwrap();
            let began = jiff::Timestamp::now();
            let (name, _) = site.wait_for(|status| status.vector == "syn-challenge").unwrap();
            assert_eq!(flooding.share_dropped_during(3 * SECOND), 0.0);
            cli(&site, &format!("mitigations approve {name}")).unwrap();
            assert_mitigated(&site, &mut flooding, "SYN");
            let ended = jiff::Timestamp::now();
            drop(flooding);
            site.wait_until_all_ended().unwrap();

            site.fleet
                .write_policy("protection.yaml", &policy.replace("name: edge", "name: renamed"))
                .unwrap();
            site.fleet.wait_ready("renamed", 3, "", crate::protection::PATIENCE).unwrap();
            let (_, status) = site.wait_for(|status| status.vector == "syn-challenge").unwrap();
            let attack = status.attack.unwrap();
            let is_near = |text: &str, time| {
                text.parse::<jiff::Timestamp>().unwrap().duration_since(time).unsigned_abs() < 3 * SECOND / 2
            };
            assert!(
                is_near(&attack.started_at, began) && is_near(attack.ended_at.as_ref().unwrap(), ended),
                "{began} to {ended}: {attack:?}"
            );
            assert!(
                attack.peak.packets_per_second.abs_diff(FLOOD_RATE) * 100 < 15 * FLOOD_RATE,
                "{attack:?}"
            );
            let listed = cli(&site, "mitigations").unwrap();
            assert_eq!(listed.split_once("ATTACK ON").unwrap().1.trim().lines().count(), 2, "{listed}");
        }
    }
}
