//! Tests a rename that also mistypes the interface.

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
