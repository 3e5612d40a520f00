//! Follows one mitigation through the CLI and a webhook, and through an operator that restarts or stays away.

use std::assert_matches;
use std::process::Command;

use sluice_crds::MitigationPhase;
use sluice_e2e::harness::cluster::output;
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{PATIENCE, SERVER, protection};
use sluice_frames::floods::Flood;
use sluice_testkit::process::eventually;

use super::{SECOND, assert_mitigated, cli, site};
use crate::webhook::webhook;

/// Nothing listens on the second port. The third webhook's address is not among the feedTargets.
const FLEET: &str = "feedTargets: [{prefix: 127.0.0.1/32, ports: [8080, 8081]}]
notifications:
  webhooks: [{url: 'http://127.0.0.1:8080/hook'}, {url: 'http://127.0.0.1:8081/secret'}, {url: 'http://127.0.0.1:8082/secret', format: Slack}]
";

#[test]
fn a_flood_is_detected_approved_explained_dropped_and_forgotten() {
    let files =
        [("protection.yaml", &*protection(&["mode: Approve", "holdDown: 2s"])), ("fleet.yaml", FLEET)];
    let Some((site, directory)) = site("pl", 1, &files) else { return };
    let messages = webhook(&site.fleet.hub);
    assert_eq!(cli(&site, "mitigations").unwrap().trim(), "No mitigations.");

    let mut flooding = Flooding::of(&site.fleet, Flood::Ntp, SERVER).unwrap();
    let (name, status) =
        site.wait_for(|status| status.nodes.as_ref().is_some_and(|nodes| nodes.programmed == 1)).unwrap();
    assert_eq!(
        (status.phase, &*status.target, &*status.vector),
        (MitigationPhase::AwaitingApproval, "203.0.113.10/32", "ntp-amplification")
    );
    assert_eq!(flooding.share_dropped_during(SECOND / 2), 0.0);
    let described = cli(&site, &format!("mitigations describe {name}")).unwrap();
    println!("{described}");
    for expected in
        ["It matches 0 of", "source port", "123", "Prefixes:", &format!("mitigations approve {name}")]
    {
        assert!(described.contains(expected), "{expected}: {described}");
    }

    assert_eq!(
        cli(&site, &format!("mitigations approve {name}")).unwrap().trim(),
        format!("{name}: Enforced")
    );
    assert_mitigated(&site, &mut flooding, "NTP");
    site.wait_for(|status| status.dropped.is_some()).unwrap();
    for line in
        ["mitigations -o wide", "status", "get counters", "drops --for 1s", &format!("why edge-1 {name}")]
    {
        let printed = cli(&site, line).unwrap();
        println!("{}", printed.lines().take(8).collect::<Vec<_>>().join("\n"));
        assert!(printed.contains(&name), "{line}: {printed}");
    }
    assert_eq!(site.fleet.metric("sluice_mitigations{protection=\"edge\",phase=\"Enforced\"}").unwrap(), 1);

    // The exported filter and the tcpdump expression both match all of the evidence.
    let [filter, evidence] =
        ["filter.yaml", "evidence.pcapng"].map(|file| directory.path().join(file).display().to_string());
    std::fs::write(&filter, cli(&site, &format!("mitigations export {name} --name no-ntp")).unwrap())
        .unwrap();
    cli(&site, &format!("mitigations export {name} --evidence {evidence}")).unwrap();
    let matched = output(Command::new("tcpdump").args(["-qnr", &evidence, &status.rules[0].tcpdump]))
        .unwrap()
        .lines()
        .count();
    let simulated =
        cli(&site, &format!("simulate --interpret -f {filter} --pcap {evidence} -o json")).unwrap();
    assert!(
        matched > 30 && simulated.matches(r#""verdict":"Drop""#).count() == matched,
        "{matched}: {simulated}"
    );

    drop(flooding);
    site.wait_for(|status| status.phase == MitigationPhase::Expired && status.dropped.is_some()).unwrap();
    assert!(!cli(&site, "status").unwrap().contains(&name));
    let error = cli(&site, &format!("mitigations approve {name}")).unwrap_err().to_string();
    assert!(error.contains("has the phase Expired"), "{error}");
    // On a slow machine, the node proposes its defence before the operator has the pattern.
    let mut all = std::iter::repeat_with(|| messages.recv_timeout(PATIENCE).unwrap());
    let is_phase_change =
        |event: &serde_json::Value| !event["text"].as_str().unwrap().contains("packets/s arrive");
    let events = [(); 3].map(|()| all.find(|event| event["name"] == name && is_phase_change(event)).unwrap());
    assert_eq!(
        events.each_ref().map(|event| event["event"].as_str().unwrap()),
        ["started", "changed", "ended"]
    );
    let sources = &events[0]["status"]["sources"];
    assert!(sources["prefixes"][0]["prefix"].is_string() && sources["forged"].is_null(), "{sources}");
    assert!(site.fleet.metric("sluice_webhook_messages_total{result=\"failed\"}").unwrap() >= 3);
    let log = site.fleet.operator.as_ref().unwrap().log();
    assert!(log.contains("webhooks[2] was not notified") && !log.contains("secret"), "{log}");
}

mod slow {
    use super::*;

    #[test]
    fn a_mitigation_survives_a_restart_and_lasts_as_long_as_its_flood_without_an_operator() {
        let Some((mut site, _directory)) = site(
            "pr",
            1,
            &[("protection.yaml", &protection(&["holdDown: 5s", "defences: {synChallenge: false}"]))],
        ) else {
            return;
        };
        let mut flooding = Flooding::of(&site.fleet, Flood::Syn, SERVER).unwrap();
        let dropped_since = assert_mitigated(&site, &mut flooding, "SYN").dropped_since;
        let (name, _) = site.wait_for(|status| status.nodes.is_some()).unwrap();

        site.fleet.operator = None;
        site.fleet.start_operator().unwrap();
        // Longer than the deadline that the first operator set.
        std::thread::sleep(22 * SECOND);
        assert!(flooding.share_dropped(dropped_since) >= 0.95);
        let mitigations = site.mitigations().unwrap();
        assert_matches!(&mitigations[..], [(same, status)] if *same == name && status.phase == MitigationPhase::Enforced);

        site.fleet.operator = None;
        assert!(flooding.share_dropped_during(23 * SECOND) >= 0.95, "the rule has lapsed at its deadline");
        drop(flooding);
        std::thread::sleep(9 * SECOND);
        let mut flooding = Flooding::of(&site.fleet, Flood::Syn, SERVER).unwrap();
        assert_eq!(flooding.share_dropped_during(SECOND), 0.0);
    }

    #[test]
    fn a_rejected_mitigation_leaves_the_nodes_until_the_rejection_is_undone() {
        let Some((site, _directory)) = site("pj", 1, &[("protection.yaml", &protection(&[]))]) else {
            return;
        };
        let mut flooding = Flooding::of(&site.fleet, Flood::Ssdp, SERVER).unwrap();
        assert_mitigated(&site, &mut flooding, "SSDP");
        let (name, _) = site.wait_for(|status| status.nodes.is_some()).unwrap();
        cli(&site, &format!("mitigations reject {name}")).unwrap();
        eventually(PATIENCE, || Ok((flooding.share_dropped_during(3 * SECOND) == 0.0).then_some(())))
            .unwrap();
        assert_eq!(
            site.mitigations().unwrap().iter().filter(|(_, status)| status.ended_at.is_none()).count(),
            1
        );
        cli(&site, &format!("mitigations approve {name}")).unwrap();
        eventually(PATIENCE, || Ok((flooding.share_dropped_during(SECOND) >= 0.95).then_some(()))).unwrap();
    }
}
