//! Tests recovery from the loss of the operator's volume.

use std::fs;

use anyhow::Context;
use sluice_e2e::protection::protection;
use sluice_testkit::process::{eventually, program};

use super::{PATIENCE, assert_documented, fleet, policy, wait_message};
use crate::alerts;
use crate::cli::fleet::Cli;

#[test]
fn agents_keep_enforcing_during_recovery_from_a_lost_volume() {
    let (mut fleet, _directory) = fleet("slbv", 1);
    fleet.write_policy("edge.yaml", &policy("edge", "eth0", 1)).unwrap();
    fleet.start().unwrap();
    let ready = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    let before = fleet.epoch().unwrap();

    fleet.operator.as_mut().unwrap().kill().unwrap();
    fs::remove_dir_all(fleet.data().join("raft")).unwrap();
    fs::remove_dir_all(fleet.data().join("status")).unwrap();
    fleet.start_operator().unwrap();
    let file = fleet.data().join("status/problems.txt");
    let said = eventually(PATIENCE, || {
        Ok(fs::read_to_string(&file).ok().filter(|text| text.contains("node edge-1: has policies")))
    });
    let said = said.unwrap_or_else(|error| panic!("{error:#}{}", fleet.log_tails()));
    assert!(said.contains("run `kubectl sluice recover`"), "{said}");
    assert_documented(said.trim());
    // The operator writes the problem before the agent receives the warning.
    let told = eventually(PATIENCE, || {
        let log = fleet.edges[0].agent.as_ref().context("no agent")?.log();
        Ok(log.lines().find(|line| line.contains("is an old copy")).map(str::to_owned))
    });
    assert_documented(&told.expect("the agent logs the warning"));
    assert!(fleet.is_attached(0).unwrap(), "the program stays attached");
    let status = fleet.statuses().unwrap().remove(0);
    assert_eq!(status.ready, "False", "no node has confirmed a plan of the new store: {status:?}");

    let recover = || {
        let mut command = fleet.hub.command(program("kubectl-sluice").unwrap());
        command.arg("recover").arg("--data").arg(fleet.data()).output().unwrap()
    };
    let output = recover();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let again = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    assert_eq!(again.hash, ready.hash);
    let after = fleet.epoch().unwrap();
    assert_eq!(after.incarnation, before.incarnation + 1);
    eventually(PATIENCE, || Ok((!file.exists()).then_some(()))).unwrap();

    let output = recover();
    assert!(!output.status.success(), "there is nothing to recover any more");
    assert_documented(&String::from_utf8_lossy(&output.stderr));
}

#[test]
fn recovery_keeps_a_pause_and_names_the_filters_that_it_removes() {
    let (mut fleet, _directory) = fleet("slbp", 1);
    fleet.write_policy("protection.yaml", &protection(&[])).unwrap();
    fleet.start().unwrap();
    Cli(&fleet).until("status -o json", |status| status["policies"][0]["ready"] == "True");
    Cli(&fleet).run("mitigations pause").succeeds();
    for name in ["kept", "invalid", "missing"] {
        fleet.write_policy(&format!("{name}.yaml"), &policy(name, "eth0", 1)).unwrap();
        fleet.wait_ready(name, 1, "", PATIENCE).unwrap();
    }
    fleet.write_policy("invalid.yaml", &policy("invalid", "eth0", 1).replace("/32", "/8")).unwrap();
    wait_message(&fleet, "invalid", "host bits");

    fleet.operator = None;
    fs::remove_dir_all(fleet.data().join("raft")).unwrap();
    fs::remove_file(fleet.policies().join("missing.yaml")).unwrap();
    fleet.start_operator().unwrap();
    alerts::expect(&fleet, &["SluiceObjectNotInForce invalid Invalid", "SluiceStoreLost"]);
    let expected = [
        "removes XdpFilter/invalid from 1 of 1 nodes: its last valid version was lost",
        "removes XdpFilter/missing from 1 of 1 nodes: it is missing",
        "keeps automatic dropping paused",
    ];
    for command in ["status", "recover"] {
        let printed = Cli(&fleet).run(command).succeeds();
        let effects: Vec<&str> = printed.lines().filter_map(|line| line.strip_prefix("recovery ")).collect();
        assert_eq!(effects.len(), expected.len(), "{printed}");
        assert!(effects.iter().zip(expected).all(|(line, start)| line.starts_with(start)), "{printed}");
    }
    fleet.wait_ready("kept", 1, "", PATIENCE).unwrap();
    assert!(Cli(&fleet).run("nodes edge-1").succeeds().contains("Paused: automatic dropping is paused"));
}
