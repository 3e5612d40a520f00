//! A filter that cannot run on an interface does not block the other policies.
#![expect(clippy::single_range_in_vec_init, reason = "a rule matches a list of ranges")]

use sluice_datapath::{Applied, Datapath, LocalInterface, ProgramLimits, attached};
use sluice_plan::{AttachMode, NodePlan};
use sluice_policy::{Action, ExtensionHeader, Filter, Hook, Match};
use sluice_problem::{Problem, Reason};

use crate::plans::{compile, drop_port, filter, rule, with_attach};
use crate::traffic::{passes, udp};
use crate::world;

fn dropping(name: &str, port: u16) -> Filter {
    filter(name, &["eth0"], vec![drop_port(port)])
}

/// Like [`dropping`], with a second rule that has this match.
fn dropping_also(name: &str, port: u16, matches: Match) -> Filter {
    filter(name, &["eth0"], vec![drop_port(port), rule("also", Action::Drop, matches)])
}

fn guests() -> Match {
    Match { outer_vlan: vec![100..=100], ..Match::default() }
}

fn routing_header() -> Match {
    Match { extension_headers: vec![ExtensionHeader::Routing], ..Match::default() }
}

fn problems<'a>(applied: &'a Applied, name: &str) -> &'a [Problem] {
    &applied.policies.iter().find(|outcome| outcome.policy.name == name).expect("an outcome").problems
}

fn dropped_ports() -> Vec<u16> {
    (7..=9).filter(|port| !passes("eth0", &udp(*port, b"x"))).collect()
}

fn stripping(interface: &LocalInterface) -> [LocalInterface; 1] {
    [LocalInterface { vlan_stripping_fix: Some("run the fix".into()), ..interface.clone() }]
}

/// A filter that asks for native XDP cannot fall back to tc.
fn native(filters: &[Filter]) -> NodePlan {
    with_attach(compile(filters), AttachMode::Native)
}

#[test]
fn filters_fall_back_to_tc_while_the_nic_strips_the_tags_that_one_matches_on() {
    world::run(|world| {
        let eth0 = world.veth("eth0");
        let plan = compile(&[dropping("plain", 7), dropping_also("tags", 8, guests())]);
        let mut datapath = world.open();
        let applied = datapath.apply(&plan, &stripping(&eth0)).unwrap();
        assert!(applied.policies.iter().all(|policy| policy.problems.is_empty()), "{applied:?}");
        assert_eq!(attached(eth0.ifindex).unwrap(), None);
        assert_eq!(applied.interfaces.len(), 1, "both filters share a program");
        assert!(applied.policies.iter().all(|policy| policy.interfaces.len() == 1), "{applied:?}");

        datapath.interfaces_changed(std::slice::from_ref(&eth0)).unwrap();
        assert!(attached(eth0.ifindex).unwrap().is_some());
        assert_eq!(dropped_ports(), [7, 8]);
    });
}

#[test]
fn a_new_vlan_filter_is_rejected_alone_on_a_nic_that_strips_tags() {
    world::run(|world| {
        let eth0 = world.veth("eth0");
        let plan = |port| native(&[dropping("plain", port), dropping_also("tags", 8, guests())]);
        let mut datapath = world.open();
        let applied = datapath.apply(&plan(7), &stripping(&eth0)).unwrap();
        let [problem] = problems(&applied, "tags") else { panic!("{applied:?}") };
        assert_eq!(problem.reason, Reason::VlanTagsStripped);
        assert!(problem.message.contains("XdpFilter/tags matches on them: run the fix"), "{problem:?}");
        assert_eq!((problems(&applied, "plain"), dropped_ports()), (&[][..], vec![7]));

        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        let applied = datapath.adopt(&plan(9), &stripping(&eth0)).unwrap();
        assert_eq!(
            (problems(&applied, "plain"), dropped_ports()),
            (&[][..], vec![9]),
            "an edit after a restart"
        );

        let fixed = datapath.interfaces_changed(&[eth0]).unwrap().expect("a plan");
        assert_eq!((problems(&fixed, "tags"), dropped_ports()), (&[][..], vec![8, 9]));
        datapath.detach_all().unwrap();
        assert!(!world.root().exists());
    });
}

#[test]
fn an_active_filter_stays_enforced_when_it_gains_a_vlan_rule() {
    world::run(|world| {
        let eth = stripping(&world.veth("eth0"));
        let mut datapath = world.open();
        datapath.apply(&native(&[dropping("tags", 7)]), &eth).unwrap();
        let applied = datapath.apply(&native(&[dropping_also("tags", 8, guests())]), &eth).unwrap();
        assert_eq!(problems(&applied, "tags")[0].reason, Reason::VlanTagsStripped);
        assert_eq!(dropped_ports(), [7]);
    });
}

#[test]
fn a_vlan_filter_at_a_tc_hook_is_not_affected_by_stripping() {
    world::run(|world| {
        let plan = compile(&[Filter { hook: Hook::TcIngress, ..dropping_also("tags", 8, guests()) }]);
        let applied = world.open().apply(&plan, &stripping(&world.veth("eth0"))).unwrap();
        assert_eq!(problems(&applied, "tags"), []);
    });
}

/// Returns a data plane whose size limit is just below the program of this plan.
fn too_small_for(plan: &NodePlan, world: &world::World, eth: &[LocalInterface]) -> Datapath {
    let mut datapath = world.open();
    let size = datapath.apply(plan, eth).unwrap().program.expect("a program").jited_size;
    datapath.detach_all().unwrap();
    world.open().with_program_bounds(ProgramLimits { jited_bytes: size - 1, ..ProgramLimits::default() })
}

#[test]
fn a_new_filter_that_cannot_be_loaded_is_named_and_left_out() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let filters = [dropping("a", 7), dropping_also("b", 8, routing_header()), dropping("c", 9)];
        let plan = compile(&filters);
        let mut datapath = too_small_for(&compile(&filters[..2]), world, &eth);
        let applied = datapath.apply(&plan, &eth).unwrap();
        let [problem] = problems(&applied, "b") else { panic!("{applied:?}") };
        assert_eq!(problem.reason, Reason::ProgramTooLarge);
        assert!(problem.message.starts_with("XdpFilter/b: "), "{problem:?}");
        assert!(problems(&applied, "a").is_empty() && problems(&applied, "c").is_empty(), "{applied:?}");
        assert_eq!(dropped_ports(), [7, 9]);

        let again = datapath.interfaces_changed(&eth).unwrap().expect("a plan");
        assert_eq!((again.loaded, again.policies), (0, applied.policies));
    });
}

#[test]
fn an_edit_that_cannot_be_loaded_is_named_and_its_previous_version_stays() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let edited = compile(&[dropping("a", 7), dropping_also("b", 9, routing_header())]);
        let mut datapath = too_small_for(&edited, world, &eth);
        let first = datapath.apply(&compile(&[dropping("a", 7), dropping("b", 8)]), &eth).unwrap();
        assert_eq!(problems(&first, "b"), []);
        let error = datapath.apply(&edited, &eth).expect_err("an active filter is never left out");
        assert!(error.to_string().starts_with("XdpFilter/b: "), "{error}");
        assert_eq!(dropped_ports(), [7, 8]);
    });
}

/// `make test-kernels` sends frames whose tag is really stripped, which needs VLAN devices.
#[test]
fn a_vlan_filter_runs_where_the_driver_offers_the_tag_as_metadata() {
    world::run(|world| {
        let [eth0] = stripping(&world.veth("eth0"));
        let eth = [LocalInterface { has_vlan_metadata: true, ..eth0 }];
        let plan = compile(&[dropping_also("tags", 8, guests())]);
        let mut datapath = world.open();
        let applied = datapath.apply(&plan, &eth).unwrap();
        assert_eq!((problems(&applied, "tags"), dropped_ports()), (&[][..], vec![8]));

        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        assert_eq!(datapath.adopt(&plan, &eth).unwrap().loaded, 0);

        let generic = datapath.apply(&with_attach(plan, AttachMode::Generic), &eth).unwrap();
        assert_eq!(problems(&generic, "tags")[0].reason, Reason::VlanTagsStripped);
    });
}
