//! Tests a rename that also mistypes the interface.

use sluice_testkit::process::eventually;

use super::{PATIENCE, assert_documented, fleet, policy, wait_message};
use crate::cli::fleet::Cli;

#[test]
fn a_rename_with_a_typo_keeps_the_old_filter() {
    let (mut fleet, _directory) = fleet("slbr", 1);
    fleet.write_policy("edge.yaml", &policy("old", "eth0", 1)).unwrap();
    fleet.start().unwrap();
    fleet.wait_ready("old", 1, "", PATIENCE).unwrap();
    fleet.write_policy("edge.yaml", &policy("new", "eht0", 1)).unwrap();
    wait_message(&fleet, "new", "InterfaceMissing");
    fleet.operator = None;
    fleet.start_operator().unwrap();
    wait_message(&fleet, "new", "InterfaceMissing");
    fleet.wait_ready("old", 1, "", PATIENCE).unwrap();
    assert!(fleet.is_attached(0).unwrap());
    let cli = Cli(&fleet);
    let status = cli.until("status -o json", |status| status["problems"][0].is_string());
    assert_documented(status["problems"][0].as_str().unwrap());

    let wait_for_deletion = || {
        cli.until("status -o json", |status| {
            status["policies"][1].is_null() && status["problems"][0].is_null()
        })
    };
    fleet.write_policy("edge.yaml", &policy("new", "'eth*'", 1).replace("names", "patterns")).unwrap();
    wait_for_deletion();
    fleet.wait_ready("new", 1, "", PATIENCE).unwrap();

    fleet.write_policy("edge.yaml", &policy("third", "eht0", 1)).unwrap();
    wait_message(&fleet, "third", "InterfaceMissing");
    assert!(cli.run("confirm-deletion").succeeds().starts_with("confirmed"));
    wait_for_deletion();
}

#[test]
fn a_rename_with_a_typo_keeps_the_old_load_balancer() {
    let balancer = |name: &str, interfaces: &str, backend: &str| {
        format!(
            "{{apiVersion: sluice.dev/v1alpha1, kind: XdpLoadBalancer, metadata: {{name: {name}}}, spec: {{addresses: \
             [203.0.113.10], ports: [{{name: http, protocol: TCP, port: 80}}], interfaces: {{{interfaces}}}, \
             backends: {{static: [{{address: {backend}}}]}}}}}}"
        )
    };
    let (mut fleet, _directory) = fleet("slbl", 1);
    fleet.accept_xdp_frames().unwrap();
    fleet.write_policy("fleet.yaml", "addressPools: [{name: lan, prefixes: [203.0.113.0/24]}]").unwrap();
    fleet.write_policy("web.yaml", &balancer("old", "names: [eth0]", "10.80.1.1")).unwrap();
    fleet.start().unwrap();
    // The backend has no tunnel, so the load balancer does not stay Ready.
    let wait_until_enforced = |name: &str| {
        let is_enforced =
            || Ok(fleet.statuses()?.into_iter().find(|one| one.name == name && one.programmed == 1));
        eventually(PATIENCE, is_enforced).unwrap_or_else(|_| panic!("{name}: {:?}", fleet.statuses()));
    };
    wait_until_enforced("old");
    for (name, interfaces, backend) in
        [("invalid", "names: [eth0]", "10.80.1"), ("new", "names: [eht0]", "10.80.1.1")]
    {
        fleet.write_policy("web.yaml", &balancer(name, interfaces, backend)).unwrap();
        Cli(&fleet).until("status -o json", |status| {
            status["problems"].to_string().contains(&format!("{name} works"))
        });
        wait_until_enforced("old");
    }
    fleet.write_policy("web.yaml", &balancer("new", "patterns: ['eth*']", "10.80.1.1")).unwrap();
    wait_until_enforced("new");
    Cli(&fleet).until("status -o json", |status| status["policies"][1].is_null());
}
