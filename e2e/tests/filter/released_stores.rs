//! Starts the current programs on the stores that release 0.2.0 wrote: see `e2e/fixtures/0.2.0`.

use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::harness::process::{eventually, run};
use sluice_e2e::traffic::{Route, Traffic};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/0.2.0");
const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn agents_and_operator_resume_from_the_stores_of_release_0_2_0() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    run("tar", &["xf", &format!("{FIXTURE}/stores.tar.xz"), "-C", path]).unwrap();
    run("cp", &["-r", &format!("{FIXTURE}/policies"), path]).unwrap();
    let mut fleet = Fleet::build(Options::unique("slrs", 2, directory.path())).unwrap();

    // No operator runs yet, so the plan and its address sets can only come from the agents' stores.
    for edge in 0..2 {
        fleet.start_agent(edge).unwrap();
        let attached = eventually(PATIENCE, || Ok(fleet.is_attached(edge)?.then_some(())));
        attached.unwrap_or_else(|error| panic!("{error}{}", fleet.log_tails()));
    }
    let (from, to, address) = (&fleet.hub, &fleet.edges[0].netns, "10.80.1.2".parse().unwrap());
    let route = Route { from, to, interface: "to-edge-1", address, passed: 7001, dropped: 7002 };
    let traffic = Traffic::start(route, 2_000).unwrap();
    traffic.flow(200, PATIENCE).unwrap();

    // The source holds an invalid `edge`, a paused rollout and a feed that nothing serves any more.
    fleet.start_operator().unwrap();
    for policy in ["fields", "web", "scanners"] {
        fleet.wait_ready(policy, 2, "", PATIENCE).unwrap();
    }
    let statuses = fleet.statuses().unwrap();
    let status = |name: &str| statuses.iter().find(|status| status.name == name).unwrap();
    assert!(status("edge").message.ends_with("generation 1 stays active"), "{:?}", status("edge"));
    let rollout = status("staged").rollout.as_ref().unwrap();
    assert_eq!((&*rollout.phase, rollout.generation, rollout.updated, rollout.total), ("Paused", 2, 1, 2));
    assert_eq!(status("published").set.as_ref().unwrap().prefixes, 1);

    traffic.flow(200, PATIENCE).unwrap();
    let tally = traffic.stop().unwrap();
    assert_eq!(tally.wrong(), 0, "{tally:?}");
}
