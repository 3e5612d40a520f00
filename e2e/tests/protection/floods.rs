//! Every flood is dropped on three nodes, and no surge of clients is.

use std::time::Instant;

use sluice_crds::MitigationPhase;
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::protection::clients::{self, Clients};
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{FLOODS, REQUEST_RATE, SERVER, Site, protection, protection_above};
use sluice_frames::floods::Flood;
use sluice_frames::{checksum, patched};

use super::{SECOND, assert_mitigated, assert_only_doubts, site};

/// Mitigations must come before this Pass rule.
const ALLOW_LIST: &str = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: allow}, spec: {interfaces: \
    {defaultRoute: true}, priority: 32767, rules: [{name: served, action: Pass, match: {destinationPorts: ['80', '9000']}}]}}";

fn assert_no_rules(site: &Site, since: Instant) {
    let mitigations = site.mitigations().unwrap();
    let mut decided = mitigations.iter().filter(|(_, status)| status.phase != MitigationPhase::Doubtful);
    assert!(decided.all(|(_, status)| status.rules.is_empty()), "{mitigations:#?}");
    assert_eq!(site.clients.since(since).failures, [""; 0]);
}

/// Gives an IPv4 frame one of the clients' addresses.
fn from_a_client(frame: Vec<u8>) -> Vec<u8> {
    let frame = patched(frame, 24, &[0, 0, 198, 18]);
    let sum = checksum(&frame[14..34]);
    patched(frame, 24, &sum)
}

mod slow {
    use super::*;

    #[test]
    fn a_flood_that_spoofs_never_drop_addresses_is_dropped_only_from_the_others() {
        let never_drop = format!("neverDrop: {{cidrs: [{}]}}", clients::NETWORK);
        let Some((site, _directory)) = site("pn", 3, &[("protection.yaml", &protection(&[&never_drop]))])
        else {
            return;
        };
        let started = Instant::now();
        let spoofing =
            Flooding::start(&site.fleet, |number| from_a_client(Flood::Ntp.frame(number, SERVER))).unwrap();
        let (_, reported) = site.wait_for(|_| true).unwrap();
        assert!(reported.message.unwrap().starts_with("the flood comes from neverDrop addresses. "));
        assert_no_rules(&site, started);
        drop(spoofing);

        assert_mitigated(&site, &mut Flooding::of(&site.fleet, Flood::Ntp, SERVER).unwrap(), "NTP");
        let mut spoofing =
            Flooding::start(&site.fleet, |number| from_a_client(Flood::Ntp.frame(number, SERVER))).unwrap();
        assert_eq!(spoofing.share_dropped_during(SECOND), 0.0);
    }

    mod alone {
        use super::*;

        #[test]
        fn every_flood_is_dropped_while_clients_get_answers() {
            let files = [("protection.yaml", &*protection(&["holdDown: 1s"])), ("allow.yaml", ALLOW_LIST)];
            let Some((site, _directory)) = site("pf", 3, &files) else { return };
            let mut scenarios = Scenarios::from_env();
            for (name, flood, target) in FLOODS {
                scenarios.run(name, || {
                    assert_mitigated(&site, &mut Flooding::of(&site.fleet, flood, target).unwrap(), name);
                    site.wait_until_all_ended().unwrap();
                });
            }
            let rules = site.mitigations().unwrap().into_iter().flat_map(|(_, status)| status.rules);
            let matches: Vec<_> = rules.map(|rule| rule.matches).collect();
            let mut names = matches.iter().flat_map(|one| &one.dns).flat_map(|dns| &dns.names);
            assert!(names.any(|name| name.as_str() == "*{8-12}.victim.example"), "{matches:#?}");
            let mut signatures = matches.iter().flat_map(|one| &one.p0f);
            assert!(signatures.any(|one| one.as_str().contains(":ws,nop,mss,sok,ts:")), "{matches:#?}");
            for flood in [Flood::Ssdp, Flood::Syn, Flood::RandomUdp] {
                assert_mitigated(
                    &site,
                    &mut Flooding::of(&site.fleet, flood, SERVER).unwrap(),
                    "a flood that changes",
                );
            }
        }

        #[test]
        fn a_flash_crowd_is_no_flood_and_a_flood_that_imitates_clients_gets_no_rule() {
            // Real clients reach only a part of their rate on a slow machine, and the crowd must still exceed the threshold.
            let sensitive = protection_above(
                "{packetsPerSecond: 800, baselineFactor: 2}",
                &["holdDown: 1s", "defences: {synChallenge: false, echoLimit: false}"],
            );
            let Some((site, _directory)) = site("pc", 3, &[("protection.yaml", &sensitive)]) else {
                return;
            };
            let started = Instant::now();
            let crowd = Clients::start(&site.fleet, 10 * REQUEST_RATE);
            std::thread::sleep(5 * SECOND);
            assert_eq!(crowd.since(started).failures, [""; 0]);
            drop(crowd);
            assert_only_doubts(&site, "the crowd");

            // SYNs, DNS queries and echo requests as the real clients send them.
            let imitation = |number: u64| {
                sluice_frames::clients::frame(number << 3 | [0, 6, 7][number as usize % 3], 1 << 20, SERVER)
            };
            let mut flooding = Flooding::start(&site.fleet, imitation).unwrap();
            let (_, reported) = site.wait_for(|status| !status.has_limit()).unwrap();
            assert_eq!(reported.phase, MitigationPhase::Unmitigated, "{reported:#?}");
            assert_eq!(flooding.share_dropped_during(2 * SECOND), 0.0);
            assert_no_rules(&site, started);
        }
    }
}
