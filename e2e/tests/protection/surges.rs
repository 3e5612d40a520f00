//! Tests that traffic which the node wants arrives, and that a wrong rule corrects itself.

use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Instant;

use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::surge::{CACHE_READS, SURGES};
use sluice_e2e::protection::workload::WORKLOADS;
use sluice_e2e::protection::{SERVER, protection};
use sluice_frames::floods::Flood;
use sluice_frames::patched;

use super::{SECOND, assert_mitigated, assert_only_doubts, site};

/// The offsets of the ports in an IPv4 frame.
const SOURCE_PORT: usize = 34;
const DESTINATION_PORT: usize = 36;

#[test]
fn a_rule_spares_requested_flows_that_match_it() {
    let Some((site, _directory)) = site("pw", 1, &[("protection.yaml", &protection(&[]))]) else { return };
    let mut flooding = Flooding::of(&site.fleet, Flood::Memcached, SERVER).unwrap();
    assert_mitigated(&site, &mut flooding, "memcached");
    let surging = CACHE_READS.start(&site.fleet).unwrap();
    assert!(flooding.share_dropped_during(2 * SECOND) >= 0.95);
    let (sent, lost) = surging.finish();
    assert!(sent > 1_000 && lost == 0, "{lost} of {sent} lost: {:#?}", site.mitigations());
}

mod slow {
    use super::*;

    #[test]
    fn the_nodes_own_connections_work_during_a_syn_ack_reflection() {
        let Some((site, _directory)) = site("pa", 1, &[("protection.yaml", &protection(&[]))]) else {
            return;
        };
        let reflected = |number| {
            let syn =
                patched(sluice_frames::clients::frame(number << 3, 1 << 20, SERVER), SOURCE_PORT, &[1, 0xbb]);
            patched(patched(syn, DESTINATION_PORT, &(number as u16 | 0x8000).to_be_bytes()), 47, &[0x12])
        };
        let mut flooding = Flooding::start(&site.fleet, reflected).unwrap();
        assert_mitigated(&site, &mut flooding, "SYN-ACK");
        let server: SocketAddr = "198.18.0.1:443".parse().unwrap();
        let _listener = site.fleet.hub.spawn(move || TcpListener::bind(server)).join().unwrap().unwrap();
        let connect = move || {
            let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
            socket.bind(&SocketAddr::new(SERVER, 0).into())?;
            // A retransmission would take longer.
            socket.connect_timeout(&server.into(), SECOND * 9 / 10).map(|()| TcpStream::from(socket))
        };
        for _ in 0..20 {
            site.fleet.edges[0].netns.spawn(connect).join().unwrap().unwrap();
        }
    }

    mod alone {
        use super::*;

        #[test]
        fn every_surge_arrives_and_none_that_the_node_has_requested_is_reported() {
            let Some((site, _directory)) = site("ps", 1, &[("protection.yaml", &protection(&[]))]) else {
                return;
            };
            let mut scenarios = Scenarios::from_env();
            for surge in SURGES {
                scenarios.run(surge.name, || {
                    let surging = surge.start(&site.fleet).unwrap();
                    std::thread::sleep(4 * SECOND);
                    let ((sent, lost), mitigations) = (surging.finish(), site.mitigations().unwrap());
                    assert!(
                        sent > 12_000 && lost == 0,
                        "{}: {lost} of {sent} lost: {mitigations:#?}",
                        surge.name
                    );
                    if surge.name.contains("players") {
                        assert_only_doubts(&site, surge.name);
                    } else if !surge.name.contains("one-way") {
                        assert!(mitigations.is_empty(), "{}: {mitigations:#?}", surge.name);
                    }
                });
            }
        }

        #[test]
        fn real_programs_cause_at_most_a_doubt() {
            let Some((site, _directory)) = site("pr", 1, &[("protection.yaml", &protection(&[]))]) else {
                return;
            };
            let mut scenarios = Scenarios::from_env();
            for workload in WORKLOADS {
                scenarios.run(workload.name, || {
                    workload.run(&site.fleet, 4 * SECOND).unwrap();
                    assert_only_doubts(&site, workload.name);
                });
            }
        }
    }
}

mod alone {
    use super::*;

    #[test]
    fn a_rule_is_lifted_when_its_service_comes_back() {
        let Some((site, _directory)) = site("pb", 1, &[("protection.yaml", &protection(&[]))]) else {
            return;
        };
        let retries = |number| {
            patched(Flood::RandomUdp.frame(number, SERVER), DESTINATION_PORT, &7000u16.to_be_bytes())
        };
        let mut flooding = Flooding::start(&site.fleet, retries).unwrap();
        assert_mitigated(&site, &mut flooding, "retries");

        let (returned, server) =
            (Instant::now(), site.fleet.edges[0].netns.spawn(|| UdpSocket::bind((SERVER, 7000))));
        let server = server.join().unwrap().unwrap();
        nix::sys::socket::setsockopt(&server, nix::sys::socket::sockopt::RcvBufForce, &(64 << 20)).unwrap();
        std::thread::spawn(move || {
            while let Ok((_, client)) = server.recv_from(&mut [0; 1]) {
                _ = server.send_to(b"welcome", client);
            }
        });
        let (_, lifted) = site.wait_for(|status| status.lifted).unwrap();
        site.wait_until_all_ended().unwrap();
        assert!(returned.elapsed() < 5 * SECOND, "{:?}", returned.elapsed());
        assert!(lifted.message.unwrap().starts_with("lifted, because the node receives"));
        assert_eq!(flooding.share_dropped_during(3 * SECOND), 0.0, "{:#?}", site.mitigations());
    }
}
