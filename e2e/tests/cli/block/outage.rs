//! Tests blocks while the operator is down.

use super::{CLIENT, Scene, WEB};

#[test]
fn a_timed_block_ends_without_the_operator_and_a_lasting_one_does_not() {
    let mut scene = Scene::start("slbt");
    scene.run(&format!("block {CLIENT} --for 10s")).succeeds();
    scene.fleet.operator.take().unwrap().kill().unwrap();
    assert!(!scene.connects(WEB));
    scene.wait_until(WEB, true);
    assert!(scene.blocked().is_empty());

    scene.fleet.start_operator().unwrap();
    scene.run("block 198.51.100.0/24 --force --timeout 0s").succeeds();
    scene.wait_until(WEB, false);
    scene.run(&format!("block {CLIENT} --for 2s")).succeeds();
    scene.fleet.operator.take().unwrap().kill().unwrap();
    std::thread::sleep(std::time::Duration::from_secs(5));
    assert!(!scene.connects(WEB));
}
