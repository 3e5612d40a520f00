//! Tests a protection and a block on a node whose users have taken all filters and address sets.

use std::net::{Ipv4Addr, UdpSocket};

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{PATIENCE, SERVER, protection};
use sluice_frames::clients::ECHO_PORT;
use sluice_frames::floods::Flood;
use sluice_testkit::process::assert_eventually;

use super::{SECOND, assert_mitigated, cli, site};

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"
    )
}

/// The first set is empty. Set N holds 198.19.202.N, and is used by two filters.
fn lists() -> String {
    let set = |number| {
        let entries = format!("entries: [{{cidr: 198.19.202.{number}}}]");
        object("XdpAddressSet", &format!("s{number}"), if number == 0 { "" } else { &entries })
    };
    let filter = |number| {
        let rule = format!("{{name: r, action: Drop, match: {{sources: {{sets: [s{}]}}}}}}", number % 32);
        object("XdpFilter", &format!("f{number}"), &format!("interfaces: {{names: [eth0]}}, rules: [{rule}]"))
    };
    (0..32).map(set).chain((0..64).map(filter)).collect()
}

fn is_answered(fleet: &Fleet, host: u8) -> bool {
    let ask = || {
        let socket = UdpSocket::bind((Ipv4Addr::new(198, 19, 202, host), 0))?;
        socket.set_read_timeout(Some(SECOND / 2))?;
        socket.send_to(b"a client's request", (SERVER, ECHO_PORT))?;
        Ok(socket.recv(&mut [0; 32]).is_ok())
    };
    fleet.hub.inside(ask).unwrap()
}

mod slow {
    use super::*;

    #[test]
    fn a_flood_and_a_blocked_address_are_dropped_beside_32_lists() {
        let files = [("lists.yaml", &*lists()), ("protection.yaml", &*protection(&[]))];
        let Some((mut site, _directory)) = site("pfn", 1, &files) else { return };
        // The site's own clients must not be in a list.
        site.fleet.hub.ip(&["route", "replace", "local", "198.19.202.0/24", "dev", "lo"]).unwrap();
        cli(&site, "block 198.19.202.100").unwrap();
        assert_eq!([1, 31, 100, 101].map(|host| is_answered(&site.fleet, host)), [false, false, false, true]);
        site.fleet.write_policy("lists.yaml", &lists().replace("202.1}", "202.101}")).unwrap();
        assert_eventually("the edit of an inlined set", PATIENCE, || {
            is_answered(&site.fleet, 1) && !is_answered(&site.fleet, 101)
        });
        let status = cli(&site, "status").unwrap();
        assert!(!status.contains("False"), "{status}");
        site.fleet.operator = None;
        assert_mitigated(
            &site,
            &mut Flooding::of(&site.fleet, Flood::Ntp, SERVER).unwrap(),
            "unrequested-udp",
        );
    }

    #[test]
    fn a_protection_without_room_for_its_defences_is_not_ready() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let mut fleet = Fleet::build(Options::unique("pfr", 1, directory.path())).unwrap();
        fleet.edges[0].arguments.push("--set-prefixes=1".to_owned());
        fleet.write_policy("protection.yaml", &protection(&[])).unwrap();
        fleet.start().unwrap();
        assert_eventually("the reason in the status", PATIENCE, || {
            let is_told = |status: &sluice_proto::v1::PolicyStatus| {
                status.ready == "False" && status.message.contains("defences are off")
            };
            fleet.is_attached(0).unwrap() && fleet.statuses().unwrap().iter().any(is_told)
        });
        crate::alerts::expect(&fleet, &["SluiceObjectNotInForce edge TooManyPrefixes"]);
    }
}
