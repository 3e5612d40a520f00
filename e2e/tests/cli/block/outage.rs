//! Tests blocks while the operator is down.

use super::{CLIENT, Scene, WEB};

#[test]
fn a_ban_that_arrives_while_the_operator_is_down_takes_effect_afterwards() {
    let mut scene = Scene::start("slbd");
    scene.fleet.write_policy("fleet.yaml", "adminNetworks: [203.0.113.0/24]").unwrap();
    scene.fleet.operator.take().unwrap().kill().unwrap();
    scene.run("block 203.0.113.9").fails(1, &["203.0.113.0/24 of adminNetworks"]);
    let balancer = include_str!("../../../../docs/examples/xdploadbalancer.yaml");
    scene.fleet.write_policy("web.yaml", &balancer.replace("203.0.113.10", "198.18.0.10")).unwrap();
    for address in ["198.18.0.10", "192.0.2.12"] {
        scene.run(&format!("block {address}")).fails(1, &["of load balancer web"]);
    }
    scene.run("block 127.0.0.1").fails(1, &["loopback"]);
    scene.run("block 10.0.0.0/8").fails(1, &["nothing was blocked", "--force"]);
    assert!(scene.blocked().is_empty());

    scene.run("block 192.0.2.7 --reason jail --timeout 0s").succeeds();
    assert!(scene.connects(WEB));
    let said = scene.run(&format!("block {CLIENT} --reason jail --timeout 0s --for 3600s"));
    assert!(said.err.contains("the operator is unreachable"), "{said:?}");
    assert!(said.succeeds().contains("saved; not confirmed"));
    scene.fleet.start_operator().unwrap();
    scene.wait_until(WEB, false);
}

mod slow {
    use super::*;

    #[test]
    fn a_timed_block_ends_without_the_operator_and_a_lasting_one_does_not() {
        let mut scene = Scene::start("slbt");
        scene.run(&format!("block {CLIENT} --for 10s")).succeeds();
        scene.fleet.operator.take().unwrap().kill().unwrap();
        assert!(!scene.connects(WEB));
        scene.wait_until(WEB, true);
        assert!(scene.blocked().is_empty());
        assert!(scene.run("blocked").err.contains(&format!("expired blocks, such as that of {CLIENT}")));

        scene.fleet.start_operator().unwrap();
        scene.run("block 198.51.100.0/24 --force --timeout 0s").succeeds();
        scene.wait_until(WEB, false);
        scene.run(&format!("block {CLIENT} --for 2s")).succeeds();
        scene.fleet.operator.take().unwrap().kill().unwrap();
        std::thread::sleep(std::time::Duration::from_secs(5));
        assert!(!scene.connects(WEB));
    }
}
