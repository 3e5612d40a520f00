//! Tests the error messages for missing host prerequisites, a port in use and a wrong certificate.

use std::fs;
use std::process::Command;

use sluice_testkit::process::{eventually, program, run};

use super::{PATIENCE, assert_documented, fleet, policy};

#[test]
fn an_agent_reports_missing_host_prerequisites() {
    let (mut fleet, _directory) = fleet("slbh", 1);
    fleet.start_operator().unwrap();
    let no_bpffs = "umount -l /sys/fs/bpf; exec \"$@\"";
    for (through, wanted) in [
        (
            &["setpriv", "--bounding-set=-all", "--inh-caps=-all"][..],
            "the process lacks CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON: ",
        ),
        (
            &["unshare", "--mount", "sh", "-c", no_bpffs, "sh"],
            "run `mount -t bpf bpf /sys/fs/bpf`; in a pod, ",
        ),
    ] {
        let said = failure_output(fleet.agent_command(0, through).unwrap());
        assert!(said.contains(wanted), "{wanted:?} is not in: {said}");
        assert_documented(&said);
    }
}

/// RHEL 9 reports Linux 5.14 and has every feature that the agent needs.
#[test]
fn an_old_version_number_does_not_stop_an_agent() {
    let (mut fleet, directory) = fleet("slbu", 1);
    fleet.start_operator().unwrap();
    let filter = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: edge}, \
                  spec: {interfaces: {names: [eth0]}, rules: [{name: ping, action: Drop, match: {icmp: [{type: 8}]}}]}}";
    fleet.write_policy("edge.yaml", filter).unwrap();
    let command = fleet.agent_command(0, &["setarch", "--uname-2.6"]).unwrap();
    fleet.edges[0].agent =
        Some(sluice_testkit::process::Process::start("edge-1", directory.path(), command).unwrap());
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
}

#[test]
fn a_port_in_use_is_named_with_its_flag() {
    let (mut fleet, directory) = fleet("slbp", 1);
    fleet.start().unwrap();
    let mut second = fleet.hub.command(program("sluice-operator").unwrap());
    second.arg("--source").arg(format!("dir:{}", fleet.policies().display()));
    second.arg("--data").arg(directory.path().join("second")).args(["--listen", "0.0.0.0:9443"]);
    let said = failure_output(second);
    assert!(said.contains("--listen 0.0.0.0:9443: the port is in use"), "{said}");
    assert_documented(&said);

    // The agent does not need its metrics port to enforce a plan.
    fleet.edges[0].agent.as_mut().unwrap().stop(PATIENCE).unwrap();
    let holder = fleet.edges[0].netns.spawn(|| std::net::TcpListener::bind("127.0.0.1:9500").unwrap());
    let holder = holder.join().unwrap();
    fleet.write_policy("edge.yaml", &policy("edge", "eth0", 1)).unwrap();
    fleet.start_agent(0).unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    let said = fleet.edges[0].agent.as_ref().unwrap().log();
    let warning =
        said.lines().find(|line| line.contains("cannot serve metrics and probes on 127.0.0.1:9500"));
    assert_documented(warning.expect(&said));
    drop(holder);
    let metrics = || Ok(run("ss", &["-HltN", fleet.edges[0].netns.name()])?.contains(":9500").then_some(()));
    eventually(PATIENCE, metrics).unwrap();
}

#[test]
fn a_wrong_certificate_is_reported_and_enforcement_continues() {
    let (mut fleet, directory) = fleet("slbc", 1);
    fleet.write_policy("edge.yaml", &policy("edge", "eth0", 1)).unwrap();
    fleet.start().unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    fleet.edges[0].agent.as_mut().unwrap().stop(PATIENCE).unwrap();

    let other = directory.path().join("other");
    let operator = program("sluice-operator").unwrap().display().to_string();
    run(&operator, &["token", "edge-1", "--data", &other.display().to_string()]).unwrap();
    let start_stranger = || {
        let mut command = fleet.agent_command(0, &[]).unwrap();
        command.env("SLUICE_CA", other.join("pki/ca.crt"));
        sluice_testkit::process::Process::start("stranger", directory.path(), command).unwrap()
    };
    // The plan has been verified since the boot. A reboot removes the note that says so.
    let agent = start_stranger();
    eventually(PATIENCE, || Ok(agent.log().contains("restored the stored plan").then_some(()))).unwrap();
    drop(agent);
    fs::remove_dir_all(fleet.bpffs(0).join("verified")).unwrap();
    let agent = start_stranger();
    let said = eventually(PATIENCE, || {
        Ok(agent.log().lines().find(|line| line.contains("invalid peer certificate")).map(str::to_owned))
    });
    let said = said.unwrap_or_else(|error| panic!("{error:#}: {}", agent.log()));
    assert!(said.contains("10.80.1.1:9443"), "{said}");
    assert!(said.contains("copy ca.crt from this operator"), "{said}");
    assert_documented(&said);
    let kept = agent.log().lines().find(|line| line.contains("ignoring the stored plan")).map(str::to_owned);
    assert_documented(
        &kept.unwrap_or_else(|| panic!("the agent trusts a plan from another CA: {}", agent.log())),
    );
    assert!(fleet.is_attached(0).unwrap(), "the program stays attached");
    drop(agent);

    // A node without a certificate presents a token from another operator.
    fs::remove_dir_all(fleet.state(0)).unwrap();
    let token = run(&operator, &["token", "edge-1", "--data", &other.display().to_string()]).unwrap();
    fs::write(directory.path().join("edge-1.token"), token).unwrap();
    fleet.start_agent(0).unwrap();
    let agent = fleet.edges[0].agent.as_ref().unwrap();
    let said = eventually(PATIENCE, || {
        Ok(agent.log().lines().find(|line| line.contains("join token was not issued")).map(str::to_owned))
    });
    assert_documented(&said.unwrap_or_else(|error| panic!("{error:#}: {}", agent.log())));
}

/// Runs a command that must fail, and returns its output.
fn failure_output(mut command: Command) -> String {
    let output = command.output().unwrap();
    let said = [output.stdout, output.stderr].map(|out| String::from_utf8_lossy(&out).into_owned()).concat();
    assert!(!output.status.success(), "the command succeeded: {said}");
    said
}
