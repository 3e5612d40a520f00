//! Starts the current programs on the stores that earlier releases wrote: see `e2e/fixtures`.
//!
//! Certificates, blocks and mitigations expire, so each test runs at a date shortly after its recording.

use std::path::Path;
use std::time::Duration;

use sluice_crds::{MitigationPhase, XdpMitigation};
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::traffic::{Route, Traffic};
use sluice_proto::v1::{ListRequest, PolicyStatus};
use sluice_testkit::process::{eventually, program, run};
use tempfile::TempDir;

use crate::fixed_date::at_date;
use crate::releases::{PREVIOUS_RELEASE, fixture};

const PATIENCE: Duration = Duration::from_secs(60);

/// Starts two agents on the stores of a release, and sends traffic that the stored filter must pass and drop.
fn agents_without_operator(prefix: &str, release: &str) -> (Fleet, TempDir, Traffic) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    run("tar", &["xf", &fixture(release, "stores.tar.xz"), "-C", path]).unwrap();
    // From release 0.5.0 on, the archive has all policies.
    let policies = fixture(release, "policies");
    if Path::new(&policies).exists() {
        run("cp", &["-r", &policies, path]).unwrap();
    }
    let mut fleet = Fleet::build(Options::unique(prefix, 2, directory.path())).unwrap();
    fleet.accept_xdp_frames().unwrap();

    // No operator runs yet, so the plan and its address sets can only come from the agents' stores.
    for edge in 0..2 {
        // The agent cannot enroll with this token, so it reaches the operator only with its stored identity.
        std::fs::write(directory.path().join(format!("{}.token", fleet.edges[edge].name)), "invalid")
            .unwrap();
        fleet.start_agent(edge).unwrap();
    }
    for edge in 0..2 {
        let attached = eventually(PATIENCE, || Ok(fleet.is_attached(edge)?.then_some(())));
        attached.unwrap_or_else(|error| panic!("{error}{}", fleet.log_tails()));
    }
    let (from, to, address) = (&fleet.hub, &fleet.edges[0].netns, "10.80.1.2".parse().unwrap());
    let route = Route { from, to, interface: "to-edge-1", address, passed: 7001, dropped: 7002 };
    let traffic = Traffic::start(route, 2_000).unwrap();
    traffic.flow(200, PATIENCE).unwrap();
    (fleet, directory, traffic)
}

fn cli(fleet: &Fleet, arguments: &[&str]) -> String {
    let mut command = fleet.hub.command(program("kubectl-sluice").unwrap());
    output(command.args(arguments).arg("--data").arg(fleet.data())).unwrap()
}

/// Ignores the exit code, which is 1 while the filters `edge` and `offload` are not Ready.
fn why(fleet: &Fleet, address: &str) -> String {
    let mut command = fleet.hub.command(program("kubectl-sluice").unwrap());
    let output = command.args(["why", address, "--data"]).arg(fleet.data()).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn mitigations(fleet: &Fleet) -> Vec<XdpMitigation> {
    let listed = fleet.ask(async |mut operator| {
        Ok(operator.list_mitigations(ListRequest::default()).await?.into_inner().mitigations)
    });
    listed.unwrap().iter().map(|mitigation| serde_json::from_str(&mitigation.object).unwrap()).collect()
}

/// Waits until both nodes run the filter `edge`. No application registers the socket of its Redirect rule.
fn wait_for_edge(fleet: &Fleet) {
    let lacks_only_its_socket = |status: &PolicyStatus| {
        status.name == "edge"
            && status.failing.iter().filter(|node| node.reason == "SocketMissing").count() == 2
    };
    let found = eventually(PATIENCE, || {
        Ok(fleet.statuses().unwrap_or_default().into_iter().find(lacks_only_its_socket))
    });
    found.unwrap_or_else(|error| panic!("{error}{}", fleet.log_tails()));
}

/// Waits until both nodes run `web`, which was stored without a check. No server passes the default check, so all backends stay.
fn wait_for_unchecked_balancer(fleet: &Fleet) {
    let keeps_its_backends = |status: &PolicyStatus| {
        (status.name.as_str(), status.programmed, status.reason.as_str()) == ("web", 2, "ChecksFailing")
            && status.backends_healthy == 0
            && status.backends_total > 0
    };
    let found = eventually(PATIENCE, || {
        Ok(fleet.statuses().unwrap_or_default().into_iter().find(keeps_its_backends))
    });
    found.unwrap_or_else(|error| panic!("{error}{}", fleet.log_tails()));
}

fn assert_rollout_is_paused(fleet: &Fleet) {
    let statuses = fleet.statuses().unwrap();
    let rollout = statuses.iter().find(|status| status.name == "staged").unwrap().rollout.as_ref().unwrap();
    assert_eq!((&*rollout.phase, rollout.generation, rollout.updated, rollout.total), ("Paused", 2, 1, 2));
}

fn assert_no_wrong_verdict(traffic: Traffic) {
    traffic.flow(200, PATIENCE).unwrap();
    let tally = traffic.stop().unwrap();
    assert_eq!(tally.wrong(), 0, "{tally:?}");
}

#[test]
fn agents_and_operator_resume_from_the_stores_of_release_0_2_0() {
    at_date("2026-12-25T23:50:00Z", || {
        let (mut fleet, _directory, traffic) = agents_without_operator("slrs", "0.2.0");
        // The source holds an invalid `edge`, a paused rollout and a feed that nothing serves any more.
        fleet.start_operator().unwrap();
        for policy in ["fields", "scanners"] {
            fleet.wait_ready(policy, 2, "", PATIENCE).unwrap();
        }
        wait_for_unchecked_balancer(&fleet);
        let statuses = fleet.statuses().unwrap();
        let status = |name: &str| statuses.iter().find(|status| status.name == name).unwrap();
        assert!(status("edge").message.ends_with("generation 1 stays active"), "{:?}", status("edge"));
        assert_rollout_is_paused(&fleet);
        assert_eq!(status("published").set.as_ref().unwrap().prefixes, 1);
        assert_no_wrong_verdict(traffic);
    });
}

/// The rule that drops the traffic is a match program. The mitigations and drains have passed their deadlines.
#[test]
fn agents_and_operator_resume_from_the_stores_of_release_0_3_0() {
    at_date("2026-12-26T21:40:00Z", || {
        let (mut fleet, _directory, traffic) = agents_without_operator("slrt", "0.3.0");
        // The load balancer's tunnel reaches the second node through the hub.
        fleet.hub.sysctl("net.ipv4.ip_forward", "1").unwrap();
        fleet.start_operator().unwrap();
        wait_for_edge(&fleet);
        for policy in ["egress", "ddos", "scanners"] {
            fleet.wait_ready(policy, 2, "", PATIENCE).unwrap();
        }
        wait_for_unchecked_balancer(&fleet);
        assert_rollout_is_paused(&fleet);

        let rules = mitigations(&fleet).into_iter().flat_map(|mitigation| mitigation.status.unwrap().rules);
        let matches: Vec<_> = rules.map(|rule| rule.matches).collect();
        assert!(matches.iter().any(|one| one.dns.is_some()), "{matches:#?}");
        assert!(matches.iter().any(|one| !one.p0f.is_empty()), "{matches:#?}");
        assert_no_wrong_verdict(traffic);
    });
}

/// The mitigations have passed their deadlines, but the timed block has not.
#[test]
fn agents_and_operator_resume_from_the_stores_of_release_0_4_0() {
    at_date("2026-12-28T15:40:00Z", || {
        let (mut fleet, _directory, traffic) = agents_without_operator("slr4", "0.4.0");
        fleet.start_operator().unwrap();
        wait_for_edge(&fleet);
        for policy in ["egress", "scanners", "sluice-blocked"] {
            fleet.wait_ready(policy, 2, "", PATIENCE).unwrap();
        }
        assert_rollout_is_paused(&fleet);

        let blocked = cli(&fleet, &["blocked"]);
        assert!(blocked.contains("192.0.2.7/32") && blocked.contains("guesses passwords"), "{blocked}");
        assert!(blocked.contains("2001:db8:7::/48"), "{blocked}");
        let unblocked = cli(&fleet, &["unblock", "192.0.2.7"]);
        assert!(unblocked.contains("is unblocked on 2 of 2 nodes"), "{unblocked}");
        assert_no_wrong_verdict(traffic);
    });
}

/// No mitigation has reached its deadline. The operator cannot reach a name server, and the set `unloaded` still has no contents.
fn resume_with_attacks(prefix: &str, release: &str, ntp_attack: &str) -> (Fleet, TempDir) {
    let (mut fleet, directory, traffic) = agents_without_operator(prefix, release);
    fleet.start_operator().unwrap();
    wait_for_edge(&fleet);
    for policy in ["bans", "home", "manual", "sluice-blocked"] {
        fleet.wait_ready(policy, 2, "", PATIENCE).unwrap();
    }
    assert_rollout_is_paused(&fleet);
    let statuses = fleet.statuses().unwrap();
    let allow_list = statuses.iter().find(|status| status.name == "allow-list").unwrap();
    assert!(allow_list.message.starts_with("2 of 2 nodes enforce generation 1"), "{allow_list:?}");
    let explanation = why(&fleet, "100.64.32.1");
    assert!(explanation.contains("in host home.example"), "{explanation}");

    // The NTP flood has records of a defence, a pattern, a FlowSpec rule and a blackhole route.
    let attacks = mitigations(&fleet).into_iter().filter_map(|mitigation| mitigation.status?.attack);
    assert_eq!(attacks.filter(|attack| attack.id == ntp_attack).count(), 4);
    assert_no_wrong_verdict(traffic);
    (fleet, directory)
}

/// An upgrade loses the contents of a pin whose name or shape has changed.
fn assert_pins_of_the_previous_release_are_valid(fleet: &Fleet) {
    let pins = run(&fixture("recorder", "list-pins.py"), &[fleet.bpffs(1).to_str().unwrap()]).unwrap();
    let released = std::fs::read_to_string(fixture(PREVIOUS_RELEASE, "pins.txt")).unwrap();
    // The limiter's map has grown by the allowances. Its old contents had a half-life of two seconds.
    for pin in released.lines().filter(|pin| !pin.starts_with("usage ")) {
        assert!(pins.lines().any(|line| line == pin), "{pin} is not among:\n{pins}");
    }
}

mod timed {
    use super::*;

    /// No mitigation or timed block has reached its deadline. Nothing serves the feed of `geo-feed` any more.
    #[test]
    fn agents_and_operator_resume_from_the_stores_of_release_0_5_0() {
        at_date("2027-01-01T02:57:00Z", || {
            let (mut fleet, _directory, traffic) = agents_without_operator("slr5", "0.5.0");
            fleet.start_operator().unwrap();
            wait_for_edge(&fleet);
            for policy in ["egress", "geo", "review", "sluice-blocked"] {
                fleet.wait_ready(policy, 2, "", PATIENCE).unwrap();
            }
            assert_rollout_is_paused(&fleet);
            let is_paused = |edge: usize| {
                fleet.edges[edge].agent.as_ref().unwrap().log().contains("automatic dropping is paused")
            };
            assert_eq!([0, 1].map(is_paused), [false, true]);
            let statuses = mitigations(&fleet).into_iter().map(|mitigation| mitigation.status.unwrap());
            let limits: Vec<_> =
                statuses.filter(|status| status.limit.is_some()).map(|status| status.phase).collect();
            assert!(
                limits.contains(&MitigationPhase::Doubtful) && limits.contains(&MitigationPhase::Enforced),
                "{limits:?}"
            );
            for (address, text) in [("100.64.16.1", "NL"), ("100.64.18.1", "geo-feed")] {
                let explanation = why(&fleet, address);
                assert!(explanation.contains(text), "{explanation}");
            }

            // A repeated block would be listed twice if its address now belonged to another part.
            cli(&fleet, &["block", "192.0.2.64", "192.0.2.65", "192.0.2.66", "--reason", "scans ports"]);
            let blocked = cli(&fleet, &["blocked"]);
            let reasons = ["guesses passwords", "scans ports", "sends spam"];
            assert_eq!(reasons.map(|reason| blocked.matches(reason).count()), [1, 64, 2], "{blocked}");
            let unblocked = cli(&fleet, &["unblock", "192.0.2.8"]);
            assert!(unblocked.contains("is unblocked on 2 of 2 nodes"), "{unblocked}");
            assert_no_wrong_verdict(traffic);
        });
    }

    #[test]
    fn agents_and_operator_resume_from_the_stores_of_release_0_6_0() {
        at_date("2027-01-02T20:30:00Z", || {
            resume_with_attacks("slr6", "0.6.0", "ddos-unrequested-udp-4dc767");
        });
    }

    #[test]
    fn agents_and_operator_resume_from_the_stores_of_release_0_7_0() {
        at_date("2027-01-04T17:25:00Z", || {
            resume_with_attacks("slr7", "0.7.0", "ddos-unrequested-udp-52fd83");
        });
    }

    #[test]
    fn agents_and_operator_resume_from_the_stores_of_release_0_8_0() {
        at_date("2027-01-08T19:30:00Z", || {
            let (fleet, _directory) = resume_with_attacks("slr8", "0.8.0", "ddos-unrequested-udp-9da170");
            assert_pins_of_the_previous_release_are_valid(&fleet);

            // These lines come from the operator's history of blocks, and from the agents' histories of bans.
            let former_block = why(&fleet, "172.16.19.250");
            assert!(former_block.contains("(lifted): filler"), "{former_block}");
            let former_ban = why(&fleet, "100.64.41.1");
            assert_eq!(
                former_ban.matches("100.64.41.0/24 would have been banned from").count(),
                2,
                "{former_ban}"
            );
        });
    }
}
