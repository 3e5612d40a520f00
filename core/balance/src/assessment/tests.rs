use sluice_abi::proxy::{CHECKED, CILIUM, KUBE_PROXY};
use sluice_plan::protocol::TCP;
use sluice_plan::{Drain, Probe, TargetRef};

use super::*;
use crate::checks::Cause;
use crate::checks::Path;
use crate::checks::kube_proxy::{THIS_NODE, cilium_id};
use crate::checks::{kube_proxy, routes};
use crate::fixtures::{BACKEND, ip, view};
use crate::forwarding::Detour;

const OTHER: &str = "192.0.2.8";

/// A node that balances a Service to [`BACKEND`] and [`OTHER`].
struct Node {
    assessor: Assessor,
    plan: std::sync::Arc<NodePlan>,
    checks: Checks,
    own: Vec<IpAddr>,
    start: Instant,
}

impl Node {
    fn new(health_port: u16) -> Node {
        Node::with_others(health_port, &[OTHER])
    }

    fn with_others(health_port: u16, others: &[&str]) -> Node {
        let check =
            sluice_plan::HealthCheck { port: 0, interval_ms: 2000, timeout_ms: 1000, rise: 2, fall: 3 };
        let plan = view(|part| {
            (part.settings.is_service, part.settings.probe) = (true, Probe::Tunnel);
            (part.service.health_port, part.check) = (health_port, Some(check));
            part.targets.extend(others.iter().map(|other| TargetRef {
                vip: 0,
                backend: ip(other),
                healthy: true,
            }));
        })
        .plan;
        let paths = [(ip(BACKEND), Path::Resolved { hop: Default::default(), other_source: None })].into();
        let mut checks = routes::checks(&plan, &Paths::default(), &BTreeSet::new());
        checks.extend(kube_proxy::checks(&plan, &paths, &[]));
        let assessor = Assessor::default();
        Node { assessor, plan, checks, own: Vec::new(), start: Instant::now() }
    }

    fn assess(&mut self, second: u64, found: &[Health]) -> Findings {
        let now = self.start + Duration::from_secs(second);
        self.assessor.assess(&self.plan, &self.checks, &Paths::default(), found, &self.own, now)
    }
}

impl Findings {
    fn detour(&self) -> Option<Detour> {
        self.detours.get("")?.backends.get(&ip(BACKEND)).copied()
    }
}

fn result(id: CheckId, healthy: bool) -> Health {
    let cause = if healthy { Cause::Other } else { Cause::NoConnection };
    Health {
        policy: id.policy,
        address: id.backend,
        healthy,
        detail: String::new(),
        cause,
        proxies: None,
        strays: Some(0),
    }
}

fn ping(backend: &str, healthy: bool) -> Health {
    result(CheckId { policy: "IPIP".to_owned(), backend: ip(backend) }, healthy)
}

fn pong(backend: &str, flags: u16) -> Health {
    Health { proxies: Some(flags), ..ping(backend, true) }
}

#[test]
fn kube_proxy_counts_as_removed_only_after_its_port_has_stayed_closed() {
    let mut node = Node::new(0);
    for (second, answers, is_known) in [
        (0, true, true),
        (1, false, true),
        (20, true, true),
        (25, false, true),
        (54, false, true),
        (55, false, false),
    ] {
        let findings = node.assess(second, &[result(healthz_id(), answers)]);
        assert_eq!(findings.assessment[""].has_kube_proxy, is_known, "{second}");
    }
}

#[test]
fn a_silent_backend_is_avoided_at_once_and_voted_out_late() {
    let mut node = Node::new(0);
    for (second, healthy, is_avoided, vote) in
        [(0, true, false, true), (1, false, true, true), (45, false, true, true), (46, false, true, false)]
    {
        let findings = node.assess(second, &[ping(BACKEND, healthy)]);
        assert_eq!((findings.detour().is_some(), findings.votes[0].healthy), (is_avoided, vote), "{second}");
    }
}

#[test]
fn a_renamed_balancer_keeps_the_detour_of_a_recovered_backend() {
    let mut node = Node::new(0);
    let findings = [true, false, true].map(|answers| node.assess(0, &[ping(BACKEND, answers)]));
    let [.., before] = findings;
    assert!(before.detour().is_some());
    std::sync::Arc::make_mut(&mut node.plan).balancers.parts[0].policy.uid = "renamed".to_owned();
    node.assessor.adopt(&node.plan, &before.detours, node.start);
    let after = node.assess(0, &[ping(BACKEND, true)]);
    assert_eq!(after.detours["renamed"].backends, before.detours[""].backends);
}

#[test]
fn an_earlier_failure_does_not_shorten_the_time_until_the_vote() {
    let (works, silent) = (pong(BACKEND, KUBE_PROXY | CHECKED), ping(BACKEND, false));
    let without_proxy = pong(BACKEND, CHECKED);
    for [first, then] in [[&silent, &works], [&without_proxy; 2]] {
        let mut node = Node::new(0);
        let steps =
            [(0, &works), (1, first), (31, then), (50, then), (50, &silent), (94, &silent), (95, &silent)];
        for (second, health) in steps {
            let findings = node.assess(second, &[health.clone(), pong(OTHER, KUBE_PROXY | CHECKED)]);
            assert_eq!(findings.votes[0].healthy, second < 95, "{second}");
        }
    }
}

/// Each step has the second, and whether [`BACKEND`] and [`OTHER`] answer. Returns `A` while the node avoids the first, and `.` otherwise.
fn avoidance(mut node: Node, steps: &[(u64, &str)]) -> String {
    let step = |&(second, answers): &(u64, &str)| {
        let found = [ping(BACKEND, answers.starts_with('+')), ping(OTHER, answers.ends_with('+'))];
        let detour = node.assess(second, &found).detour();
        if detour.is_some_and(|detour| !detour.is_over) { 'A' } else { '.' }
    };
    steps.iter().map(step).collect()
}

#[test]
fn a_backend_that_was_cut_off_is_avoided_for_the_length_of_its_outage() {
    let short = [(0, "++"), (1, "-+"), (11, "++"), (20, "++"), (21, "++")];
    assert_eq!(avoidance(Node::new(0), &short), ".AAA.");
    assert_eq!(avoidance(Node::new(30_000), &short), ".AAA.", "the policy Local");
    let mut without_slots = Node::new(0);
    std::sync::Arc::make_mut(&mut without_slots.plan).balancers.parts[0].targets[0].healthy = false;
    let long = [(0, "++"), (1, "-+"), (100, "++"), (129, "++"), (130, "++")];
    assert_eq!(avoidance(without_slots, &long), ".AAA.");
}

#[test]
fn a_backend_that_was_cut_off_serves_early_only_while_no_other_can() {
    let steps =
        [(0, "++"), (1, "-+"), (21, "++"), (22, "+-"), (23, "+-"), (24, "++"), (30, "++"), (31, "++")];
    assert_eq!(avoidance(Node::new(0), &steps), ".AAA...A");
    assert_eq!(avoidance(Node::new(30_000), &steps), ".AAA...A", "the policy Local");
}

#[test]
fn new_connections_do_not_leave_a_backend_for_one_that_has_just_returned() {
    // The first backend may be outdated until second 70, and the other until second 60.
    let outages = [(0, "++"), (1, "-+"), (40, "++"), (50, "+-"), (51, "+-")];
    let afterwards = [(55, "++"), (56, "++"), (57, "++"), (59, "++"), (60, "++"), (61, "++"), (62, "++")];
    let steps = [&outages[..], &afterwards].concat();
    assert_eq!(avoidance(Node::new(0), &steps), ".AAA......AA");
    assert_eq!(avoidance(Node::new(30_000), &steps), ".AAA......AA", "the policy Local");
}

#[test]
fn a_new_service_also_avoids_a_backend_that_was_cut_off() {
    let mut node = Node::new(0);
    std::sync::Arc::make_mut(&mut node.plan).balancers.parts[0].policy.uid = "older".to_owned();
    for (second, answers) in [(0, true), (1, false), (11, true)] {
        node.assess(second, &[ping(BACKEND, answers), ping(OTHER, true)]);
    }
    node.plan = Node::new(0).plan;
    assert_eq!(avoidance(node, &[(12, "++"), (20, "++"), (21, "++")]), "AA.");
}

#[test]
fn a_node_that_has_lost_several_peers_avoids_its_own_proxy_afterwards() {
    for (others, expected) in [(&[OTHER, "192.0.2.9"][..], "....AA."), (&[OTHER], ".......")] {
        let mut node = Node { own: vec![ip(BACKEND)], ..Node::with_others(0, others) };
        let step = |second| {
            let pings = others.iter().map(|other| ping(other, !(1..11).contains(&second)));
            let detour = node.assess(second, &Vec::from_iter(pings.chain([ping(BACKEND, true)]))).detour();
            if detour.is_some_and(|detour| !detour.is_over) { 'A' } else { '.' }
        };
        assert_eq!(String::from_iter([0, 1, 10, 11, 11, 20, 21].map(step)), expected);
    }
}

#[test]
fn a_node_does_not_blame_the_others_for_its_own_outage() {
    let steps = [(0, "++"), (1, "--"), (20, "-+"), (21, "++"), (22, "++")];
    assert_eq!(avoidance(Node::new(0), &steps), ".AAA.");
}

#[test]
fn a_backend_that_was_silent_before_the_agent_started_keeps_its_connections() {
    let (mut node, expected) = (Node::new(0), Some(Detour { is_over: false, has_connections: true }));
    assert_eq!(node.assess(0, &[ping(OTHER, true)]).detour(), None);
    assert_eq!(node.assess(1, &[ping(OTHER, true)]).detour(), expected);
    let findings = node.assess(5, &[ping(BACKEND, false), ping(OTHER, true)]);
    assert_eq!((findings.detour(), findings.votes[0].healthy), (expected, true));
}

#[test]
fn a_network_without_tunnels_gets_its_votes_at_once() {
    let findings = Node::new(0).assess(5, &[ping(BACKEND, false), ping(OTHER, false)]);
    assert_eq!(findings.detour(), Some(Detour { is_over: false, has_connections: false }));
    assert!(findings.votes.iter().all(|vote| !vote.healthy));
}

#[test]
fn a_backend_is_avoided_when_its_health_port_refuses_and_not_while_kube_proxy_restarts() {
    let mut node = Node::new(30_000);
    let id = pod_check_id(&node.plan.balancers.parts[0], ip(BACKEND));
    let has_pod = result(id.clone(), true);
    let is_closed = result(id, false);
    let has_no_pod = Health { cause: Cause::Other, ..is_closed.clone() };
    for (pods, is_avoided) in [(has_pod, false), (is_closed, false), (has_no_pod, true)] {
        let findings = node.assess(0, &[pong(BACKEND, KUBE_PROXY | CHECKED), pods]);
        assert_eq!(findings.detour().is_some(), is_avoided);
    }
}

#[test]
fn a_rebooted_backend_is_avoided_until_it_has_the_proxies_of_the_others() {
    let (mut node, both) = (Node::new(0), KUBE_PROXY | CILIUM);
    for (health, is_over) in [
        (pong(BACKEND, both | CHECKED), None),
        // A restart of the agent alone changes nothing.
        (pong(BACKEND, 0), None),
        (ping(BACKEND, false), Some(false)),
        (pong(BACKEND, 0), Some(false)),
        (pong(BACKEND, KUBE_PROXY | CHECKED), Some(false)),
        (pong(BACKEND, both | CHECKED), Some(true)),
    ] {
        let findings = node.assess(0, &[health.clone(), pong(OTHER, both | CHECKED)]);
        assert_eq!(findings.detour().map(|detour| detour.is_over), is_over, "{health:?}");
    }
}

#[test]
fn a_node_requires_only_the_proxies_that_other_nodes_have() {
    for (others, is_closed) in [(0, false), (KUBE_PROXY, true), (CILIUM, true)] {
        let found = [result(healthz_id(), false), result(cilium_id(), false), pong(OTHER, others | CHECKED)];
        let findings = Node::new(0).assess(0, &found);
        assert_eq!(matches!(findings.assessment[""].proxy, Proxy::Closed(_)), is_closed, "{others}");
    }
}

#[test]
fn a_backend_may_have_strays_until_its_pong_denies_it() {
    let mut node = Node::new(0);
    let tcp = crate::strays::bits_of(&node.plan.balancers.parts[0], TCP);
    let answer = |strays| vec![Health { strays, ..ping(BACKEND, true) }];
    for (case, found, expected) in [
        ("no pong yet", Vec::new(), Some(tcp)),
        ("no strays", answer(Some(0)), None),
        ("strays", answer(Some(u64::MAX)), Some(tcp)),
        ("strays of other load balancers", answer(Some(!tcp)), None),
        ("a malformed pong", answer(None), Some(tcp)),
        ("silent", vec![ping(BACKEND, false)], Some(tcp)),
    ] {
        let findings = node.assess(0, &found);
        assert_eq!(findings.detours[""].strays.get(&ip(BACKEND)).copied(), expected, "{case}");
    }
}

#[test]
fn an_ended_detour_lasts_until_the_pongs_can_show_its_strays() {
    let mut node = Node::new(0);
    for (second, answers, has_detour) in
        [(0, true, false), (1, false, true), (1, true, true), (3, true, true), (4, true, false)]
    {
        let findings = node.assess(second, &[ping(BACKEND, answers), ping(OTHER, true)]);
        assert_eq!(findings.detour().is_some(), has_detour, "{second}");
    }
}

#[test]
fn without_pings_an_ended_detour_lasts_until_the_plan_has_unsettled_the_slots() {
    let mut node = Node::new(0);
    let part = &mut std::sync::Arc::make_mut(&mut node.plan).balancers.parts[0];
    part.settings.is_service = false;
    part.settings.probe = Probe::Tcp;
    let check = check_id(part, ip(BACKEND));
    node.checks = routes::checks(&node.plan, &Paths::default(), &BTreeSet::new());
    node.assess(0, &[result(check.clone(), false)]);
    node.assess(0, &[result(check.clone(), true)]);
    assert!(node.assess(60, &[result(check, true)]).detour().is_some());
    let mut plan = NodePlan::clone(&node.plan);
    plan.balancers.tables = crate::fixtures::one_slot();
    assert!(!node.assessor.release(&plan));
    plan.balancers.parts[0].settings.drains.push(Drain { vip: 0, previous: vec![ip(OTHER)], slots: vec![0] });
    assert!(node.assessor.release(&plan));
}

#[test]
fn a_restarted_agent_does_not_take_its_only_peers_silence_for_a_missing_tunnel() {
    let mut node = Node::with_others(0, &[]);
    node.assessor = Assessor::resuming(&node.plan, &BTreeMap::new(), node.start);
    assert!(node.assess(5, &[ping(BACKEND, false)]).votes[0].healthy);
}

#[test]
fn a_nodes_own_outage_does_not_count_as_the_silence_of_another() {
    let mut node = Node::new(0);
    for (second, answers) in
        [(0, [true; 2]), (1, [false; 2]), (30, [false, true]), (74, [false, true]), (75, [false, true])]
    {
        let findings = node.assess(second, &[ping(BACKEND, answers[0]), ping(OTHER, answers[1])]);
        assert_eq!(findings.votes[0].healthy, second < 75, "{second}");
    }
}

#[test]
fn cilium_counts_only_once_it_has_attached_its_programs() {
    let mut node = Node::new(0);
    for (has_cni_program, expected) in [(false, 0), (true, CILIUM)] {
        node.assessor.has_cni_program = has_cni_program;
        assert_eq!(node.assess(0, &[result(cilium_id(), true)]).proxies, expected);
    }
}

#[test]
fn a_proxy_lacks_a_service_only_if_its_port_has_never_opened_and_another_nodes_has() {
    let mut node = Node::new(30_000);
    let [own, other] = [THIS_NODE, ip(OTHER)].map(|at| pod_check_id(&node.plan.balancers.parts[0], at));
    for (here, there, is_closed) in
        [(false, false, false), (false, true, true), (true, true, false), (false, true, false)]
    {
        let found = [result(healthz_id(), true), result(own.clone(), here), result(other.clone(), there)];
        assert_eq!(matches!(node.assess(0, &found).assessment[""].proxy, Proxy::Closed(_)), is_closed);
    }
}
