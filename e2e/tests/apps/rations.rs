//! Servers that run out of answers or of connections far below the default threshold.

use std::net::IpAddr;
use std::thread::{scope, sleep};
use std::time::Duration;

use sluice_crds::MitigationPhase;
use sluice_e2e::protection::{PATIENCE, mitigations, protection_above};
use sluice_testkit::process::eventually;

use super::floods::{twice, vpn_requests};
use super::scenario::Scenario;
use super::stage::Stage;

const CLIENTS: usize = 8;
const FORGED_PER_SECOND: u64 = 300;

/// Starts the clients half a second apart, and returns the number that are served.
fn count_served(stage: &Stage, client: &str, first_host: usize) -> usize {
    scope(|scope| {
        let attempts = Vec::from_iter((first_host..first_host + CLIENTS).map(|host| {
            sleep(Duration::from_millis(500));
            scope.spawn(move || stage.ask(client, host).is_ok())
        }));
        attempts.into_iter().map(|attempt| usize::from(attempt.join().unwrap())).sum()
    })
}

/// Returns the OpenVPN clients that connect before and after the approval of the node's proposal.
fn served_around_an_approval(flood: fn(u64, IpAddr) -> Vec<u8>) -> (usize, usize) {
    let scenario = Scenario { server: ("openvpn", 1194), ..super::UDP };
    let stage = Stage::with_policies(&scenario, &protection_above("{}", &[])).unwrap();
    stage.ask("openvpn", 0).unwrap();
    let _flooding = stage.flood(FORGED_PER_SECOND, flood);
    let before = count_served(&stage, "openvpn", 10);

    let find_proposal =
        || Ok(mitigations(&stage.fleet)?.into_iter().find(|(_, status)| status.limit.is_some()));
    let (name, proposal) = eventually(PATIENCE / 2, find_proposal).unwrap();
    assert_eq!(proposal.phase, MitigationPhase::Doubtful);
    println!("{}", stage.cli(&format!("mitigations describe {name}")));
    assert!(stage.cli(&format!("mitigations approve {name}")).contains("Enforced"));
    // OpenVPN begins a new ration every ten seconds.
    sleep(Duration::from_secs(11));
    let after = count_served(&stage, "openvpn", 20);
    println!("{before} of {CLIENTS} clients connected before the approval, and {after} after it");
    (before, after)
}

mod slow {
    use super::*;

    #[test]
    fn openvpn_works_after_one_approval() {
        let (_, after) = served_around_an_approval(vpn_requests);
        assert_eq!(after, CLIENTS);
    }

    #[test]
    fn openvpn_works_after_one_approval_if_the_flood_repeats_each_packet() {
        let flood = |number, server| vpn_requests(twice(number, 2 * FORGED_PER_SECOND), server);
        let (_, after) = served_around_an_approval(flood);
        assert_eq!(after, CLIENTS);
    }

    #[test]
    fn a_limit_on_open_connections_serves_visitors_beside_slowhttptest() {
        let services = "services: [{protocol: TCP, port: 80, capacity: {connectionsPerSource: 50}}]";
        let [limited, control] = ["Auto", "Observe"].map(|mode| {
            let scenario = Scenario { server: ("haproxy", 80), ..super::super::WEB };
            let policy = protection_above("{}", &[&format!("mode: {mode}"), services]);
            let stage = Stage::with_policies(&scenario, &policy).unwrap();
            let _attacker = stage.run(&stage.clients.netns, "ask_slowly", "100.100.0.1").unwrap();
            sleep(Duration::from_secs(6));
            let served = count_served(&stage, "curl", 0);
            println!("{mode}: {served} of {CLIENTS} served\n{}", stage.cli("mitigations"));
            served
        });
        assert_eq!((limited, control), (CLIENTS, 0));
    }
}
