//! Tests that nodes stop floods while the operator is down, and that users stay in control of that.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use sluice_crds::MitigationPhase;
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::surge::SURGES;
use sluice_e2e::protection::{PATIENCE, SERVER, SERVER6, Site, protection};
use sluice_frames::clients::ECHO_PORT;
use sluice_frames::floods::Flood;
use sluice_testkit::process::{eventually, program};
use tempfile::TempDir;

use super::{SECOND, assert_mitigated, cli, site, wait_until};
use crate::cli::metrics;

fn without_operator(prefix: &str, hold_down: &str) -> Option<(Site, TempDir)> {
    let (mut site, directory) =
        site(prefix, 1, &[("protection.yaml", &protection(&[&format!("holdDown: {hold_down}")]))])?;
    site.fleet.route_between_edges().unwrap();
    site.fleet.operator = None;
    Some((site, directory))
}

/// Sends a datagram from a new address, and repeats it up to three times.
fn gets_echo_by_retrying(host: u8) -> bool {
    let socket = UdpSocket::bind((Ipv4Addr::new(198, 18, 202, host), 0)).unwrap();
    socket.set_read_timeout(Some(SECOND / 4)).unwrap();
    (0..4).any(|_| {
        socket.send_to(b"a client's request", (SERVER, ECHO_PORT)).unwrap();
        socket.recv(&mut [0; 32]).is_ok()
    })
}

#[test]
fn floods_are_stopped_without_the_operator_and_reported_later() {
    let Some((mut site, _directory)) = without_operator("pk", "1s") else { return };
    let floods = [
        (Flood::Syn, SERVER, "syn-challenge"),
        (Flood::Syn, SERVER6, "syn-challenge"),
        (Flood::Ack, SERVER, "out-of-state-tcp"),
        (Flood::Ntp, SERVER, "unrequested-udp"),
    ];
    for (flood, target, vector) in floods {
        assert_mitigated(&site, &mut Flooding::of(&site.fleet, flood, target).unwrap(), vector);
    }
    let mut junk = Flooding::of(&site.fleet, Flood::RandomUdp, SERVER).unwrap();
    wait_until(&mut junk, |dropped| dropped >= 0.95);
    for host in 1..=5 {
        assert!(site.fleet.hub.spawn(move || gets_echo_by_retrying(host)).join().unwrap(), "client {host}");
    }
    drop(junk);
    std::thread::sleep(3 * SECOND);
    site.fleet.start_operator().unwrap();
    for (_, target, vector) in floods.into_iter().chain([(Flood::RandomUdp, SERVER, "unknown-udp")]) {
        let (_, status) = site
            .wait_for(|status| status.vector == vector && status.target.starts_with(&target.to_string()))
            .unwrap();
        assert!(status.phase == MitigationPhase::Expired && status.dropped.is_some(), "{status:#?}");
        assert_eq!(status.armed_by, ["edge-1"]);
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_rebooted_node_stops_floods_without_the_operator() {
        let Some((mut site, _directory)) = without_operator("pe", "1s") else { return };
        site.fleet.edges[0].agent = None;
        std::fs::remove_dir_all(site.fleet.bpffs(0)).unwrap();
        eventually(PATIENCE, || Ok((!site.fleet.is_attached(0)?).then_some(()))).unwrap();
        site.fleet.start_agent(0).unwrap();
        for (flood, vector) in [(Flood::Syn, "syn-challenge"), (Flood::Ntp, "unrequested-udp")] {
            assert_mitigated(&site, &mut Flooding::of(&site.fleet, flood, SERVER).unwrap(), vector);
        }
    }

    #[test]
    fn pulses_are_stopped_from_the_second_one_on() {
        let Some((site, _directory)) = without_operator("pp", "60s") else { return };
        for pulse in 0..3 {
            let dropped = Flooding::of(&site.fleet, Flood::Syn, SERVER)
                .unwrap()
                .share_dropped_during(Duration::from_millis(500));
            assert!(pulse == 0 || dropped >= 0.95, "pulse {pulse}: {dropped}");
            std::thread::sleep(3 * SECOND);
        }
    }

    #[test]
    fn a_pause_stops_all_dropping_in_the_fleet_or_on_a_node_that_is_cut_off() {
        let Some((mut site, _directory)) = site("pq", 1, &[("protection.yaml", &protection(&[]))]) else {
            return;
        };
        let mut flooding = Flooding::of(&site.fleet, Flood::Ntp, SERVER).unwrap();
        site.wait_for(|status| status.dropped.is_some()).unwrap();
        cli(&site, "mitigations pause").unwrap();
        site.fleet.operator = None;
        site.fleet.start_operator().unwrap();
        wait_until(&mut flooding, |dropped| dropped == 0.0);
        assert_eq!(flooding.share_dropped_during(3 * SECOND), 0.0);
        eventually(PATIENCE, || Ok(cli(&site, "status")?.contains("mitigations resume").then_some(())))
            .unwrap();
        cli(&site, "mitigations resume").unwrap();
        wait_until(&mut flooding, |dropped| dropped >= 0.95);

        let state = site.fleet.state(0);
        let agent = |command| {
            let mut agent = std::process::Command::new(program("sluice-agent").unwrap());
            output(agent.args([command, "--state"]).arg(&state)).unwrap()
        };
        let wait_for_phase = |wanted: &str, gone: &str| {
            let fits = |list: String| (list.contains(wanted) && !list.contains(gone)).then_some(());
            eventually(PATIENCE, || Ok(fits(cli(&site, "mitigations")?))).unwrap();
        };
        agent("pause");
        wait_for_phase("Observed", "Enforced");
        agent("resume");
        wait_for_phase("Enforced", "Observed");
        wait_until(&mut flooding, |dropped| dropped >= 0.95);

        site.fleet.operator = None;
        agent("pause");
        wait_until(&mut flooding, |dropped| dropped == 0.0);
        assert_eq!(flooding.share_dropped_during(2 * SECOND), 0.0);
        agent("resume");
        wait_until(&mut flooding, |dropped| dropped >= 0.95);
    }

    #[test]
    fn a_flood_between_two_scrapes_raises_a_series_that_both_have() {
        let Some((site, _directory)) = without_operator("pq", "1s") else { return };
        let dropped = |metric: &str| {
            let scrape = metrics::series(&metrics::scrape(&site.fleet.edges[0].netns, 9500).unwrap());
            let drops = scrape.get(metric)?.iter().filter(|(labels, _)| labels["verdict"] == "drop");
            drops.map(|(_, value)| *value).reduce(|sum, value| sum + value)
        };
        let total = || dropped("sluice_agent_verdict_packets_total");
        assert_eq!(total(), Some(0.0));
        wait_until(&mut Flooding::of(&site.fleet, Flood::Ntp, SERVER).unwrap(), |dropped| dropped >= 0.95);
        let is_complete = || total() > Some(100.0) && total() == dropped("sluice_agent_rule_packets_total");
        eventually(PATIENCE / 4, || Ok(is_complete().then_some(()))).unwrap();
    }

    mod alone {
        use super::*;

        #[test]
        fn every_surge_arrives_without_the_operator() {
            let Some((site, _directory)) = without_operator("pm", "1s") else { return };
            let mut scenarios = Scenarios::from_env();
            for surge in SURGES {
                scenarios.run(surge.name, || {
                    let surging = surge.start(&site.fleet).unwrap();
                    std::thread::sleep(3 * SECOND);
                    let (sent, lost) = surging.finish();
                    assert!(
                        sent > 9_000 && lost == 0,
                        "{}: {lost} of {sent} lost{}",
                        surge.name,
                        site.fleet.log_tails()
                    );
                });
            }
        }
    }
}
