//! Tests of the delivery of address sets from the operator into the kernel.

use nix::sys::signal::Signal;
use sluice_address_set::AddressSet;
use sluice_plan::{NodePlan, fleet_hash};
use sluice_proto::v1::{ResourceVerdict, VerdictStage};

use crate::network::{Network, eventually};
use crate::operator::Operator;
use crate::{Node, attached, hello, plans};

pub const SET: &str = "blocklist";

pub fn contents(prefixes: &[&str]) -> AddressSet {
    prefixes.iter().map(|prefix| prefix.parse::<ipnet::IpNet>().expect("the prefix is valid")).collect()
}

/// Returns enough addresses to fill several shards. The hub's address is not among them.
fn large_set() -> AddressSet {
    (0..10_000u32).map(|n| ipnet::IpNet::from(std::net::IpAddr::V4((0xc633_0000 + 2 * n).into()))).collect()
}

fn plan() -> NodePlan {
    plans::drops_set("eth0", SET)
}

/// Asserts that the plan is programmed. Returns the set's stage, hash and kernel memory in bytes.
fn set_verdict(verdicts: &[ResourceVerdict]) -> (VerdictStage, &[u8], u64) {
    let plan = &verdicts[0];
    assert_eq!((plan.key.as_str(), plan.stage()), ("plan", VerdictStage::Programmed), "{}", plan.detail);
    let set = &verdicts[1];
    assert_eq!(set.key, format!("set/{SET}"));
    (set.stage(), &set.hash, set.kernel_bytes)
}

#[test]
fn set_update_needs_no_new_plan_or_program_load() {
    let Some(network) = Network::new("sets") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        let hash = operator.plan_with_set(1, &plan(), SET, &large_set());
        let verdicts = operator.verdicts(1).await;
        let (stage, reported_hash, bytes) = set_verdict(&verdicts);
        assert_eq!((stage, reported_hash), (VerdictStage::Programmed, &hash.0[..]));
        assert!(bytes > 20_000 * 4, "{bytes} bytes for 20,000 range boundaries");
        assert!(network.control_answers_ping());

        let hash = operator.plan_with_set(2, &plan(), SET, &large_set().union(&contents(&["10.93.0.1/32"])));
        assert_eq!(set_verdict(&operator.verdicts(2).await).1, hash.0);
        assert!(!network.control_answers_ping());
        assert_eq!(
            node.log().matches("\"loaded\":1").count(),
            1,
            "no program was loaded for the set's new contents"
        );

        operator.plan_with_set(3, &plan(), SET, &contents(&[]));
        assert_eq!(set_verdict(&operator.verdicts(3).await).2, 0);
        assert!(network.control_answers_ping());
        operator.plan(4, &NodePlan::default());
        assert_eq!(operator.verdicts(4).await.len(), 1, "the agent deletes a set that no plan references");
        operator.stop().await;
    });
}

#[test]
fn set_over_the_prefix_limit_is_rejected_and_the_previous_set_stays_active() {
    let Some(network) = Network::new("room") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start_with(&["--set-prefixes", "6"]);
        assert_eq!(
            operator.wait_for(hello).await.capabilities.map(|advertised| advertised.set_prefixes),
            Some(6)
        );
        let at_limit = contents(&["2001:db8::/32"]);
        let hash = operator.plan_with_set(1, &plan(), SET, &at_limit);
        assert_eq!(set_verdict(&operator.verdicts(1).await).1, hash.0);

        operator.plan_with_set(2, &plan(), SET, &at_limit.union(&contents(&["10.93.0.1/32"])));
        let verdicts = operator.verdicts(2).await;
        let rejected = verdicts
            .iter()
            .find(|verdict| verdict.stage() == VerdictStage::Rejected)
            .expect("the agent rejects the update");
        assert_eq!((rejected.stage(), rejected.reason.as_str()), (VerdictStage::Rejected, "TooManyPrefixes"));
        assert!(
            rejected.detail.contains("have 7 prefixes (an IPv6 prefix counts as six)"),
            "{}",
            rejected.detail
        );
        assert!(rejected.detail.contains("this node's limit is 6: shorten the lists"), "{}", rejected.detail);
        assert!(network.control_answers_ping(), "the previous set is still enforced");
        operator.stop().await;
    });
}

#[test]
fn sets_are_enforced_from_disk() {
    let Some(network) = Network::new("keep") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        let set = operator.plan_with_set(1, &plan(), SET, &large_set().union(&contents(&["10.93.0.1/32"])));
        set_verdict(&operator.verdicts(1).await);
        agent.end(Signal::SIGKILL);
        assert!(!network.control_answers_ping(), "the set is enforced while no agent runs");

        // Simulate a reboot by removing the pins, which detaches the program.
        std::fs::remove_dir_all(&node.bpffs).expect("remove the pins");
        network.wait_for_control_ping(true);
        let _agent = node.start();
        eventually("the program to be attached", || attached(&network));
        assert!(!network.control_answers_ping());
        // The fleet hash in the agent's Hello includes the restored set.
        let hello = operator.wait_for(|kind| hello(kind).filter(|hello| !hello.fleet_hash.is_empty())).await;
        let expected = fleet_hash([("plan", plan().hash()), (&format!("set/{SET}"), set)]);
        assert_eq!(hello.fleet_hash, expected.0);
        operator.stop().await;
    });
}
