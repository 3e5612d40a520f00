//! Tests the limits on new flows, with floods that the node answers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::thread::JoinHandle;
use std::time::Instant;

use etherparse::PacketBuilder;
use sluice_crds::MitigationPhase;
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{SERVER, SERVER6, Site, protection};
use sluice_frames::clients::ECHO_PORT;
use socket2::{Domain, Socket, Type};

use super::{SECOND, cli, site, wait_until};

const TCP_PORT: u16 = 7005;

/// Sends valid echo requests, each from a new address.
fn forge_requests(site: &Site, target: IpAddr) -> Flooding {
    let request = move |number: u64| {
        let (link, host, mut frame) = (PacketBuilder::ethernet2([0; 6], [0; 6]), number as u32, Vec::new());
        let header = match target {
            IpAddr::V4(target) => link.ipv4((0x6440_0000 | host).to_be_bytes(), target.octets(), 50),
            IpAddr::V6(target) => link.ipv6(
                (0x2001_0db8_a000 << 80 | u128::from(host) << 64 | 1).to_be_bytes(),
                target.octets(),
                50,
            ),
        };
        header.udp(32_768 | (host * 7) as u16, ECHO_PORT).write(&mut frame, b"a client's request").unwrap();
        frame
    };
    Flooding::start(&site.fleet, request).unwrap()
}

fn client(site: &Site, host: u8) -> UdpSocket {
    let bind = move || UdpSocket::bind((Ipv4Addr::new(198, 18, 203, host), 0));
    let socket = site.fleet.hub.spawn(bind).join().unwrap().unwrap();
    socket.set_read_timeout(Some(SECOND / 2)).unwrap();
    socket
}

fn gets_echo(socket: &UdpSocket) -> bool {
    socket.send_to(b"a client's request", (SERVER, ECHO_PORT)).unwrap();
    socket.recv(&mut [0; 32]).is_ok()
}

/// Returns a client whose flow has lasted for more than a second.
fn established_client(site: &Site) -> UdpSocket {
    let socket = client(site, 1);
    for _ in 0..3 {
        assert!(gets_echo(&socket));
        std::thread::sleep(SECOND * 6 / 10);
    }
    socket
}

fn assert_clients_are_served(site: &Site, established: &UdpSocket) {
    assert!((0..1_000).all(|_| gets_echo(established)), "the established flow has lost a packet");
    for host in 2..7 {
        let socket = client(site, host);
        assert!(gets_echo(&socket) || gets_echo(&socket), "client {host} did not get in with its retry");
    }
}

/// Tries to connect from one address at this pace. Returns the connections of the last 3 s of 6.
fn connect_from(site: &Site, host: u8, per_second: u32) -> JoinHandle<usize> {
    site.fleet.hub.spawn(move || {
        let (begun, pause) = (Instant::now(), SECOND / per_second);
        let connects = |attempt: &u32| {
            std::thread::sleep((pause * *attempt).saturating_sub(begun.elapsed()));
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.bind(&SocketAddr::from(([198, 18, 203, host], 0)).into()).unwrap();
            socket.connect_timeout(&SocketAddr::new(SERVER, TCP_PORT).into(), SECOND / 1_000).is_ok()
        };
        (0..6 * per_second).filter(connects).filter(|attempt| *attempt >= 3 * per_second).count()
    })
}

mod slow {
    use super::*;

    #[test]
    fn a_doubtful_flood_passes_until_a_user_approves_its_limit() {
        let Some((site, _directory)) = site("pd", 1, &[("protection.yaml", &protection(&[]))]) else {
            return;
        };
        let established = established_client(&site);
        let mut flooding = forge_requests(&site, SERVER);
        let (name, doubt) = site.wait_for(|status| status.limit.is_some()).unwrap();
        assert_eq!(doubt.phase, MitigationPhase::Doubtful);
        assert_eq!(flooding.share_dropped_during(2 * SECOND), 0.0);
        let approve = format!("mitigations approve {name}");
        assert!(cli(&site, &format!("mitigations describe {name}")).unwrap().contains(&approve));
        cli(&site, &approve).unwrap();
        wait_until(&mut flooding, |dropped| dropped >= 0.9);
        assert_clients_are_served(&site, &established);
        cli(&site, &format!("mitigations reject {name}")).unwrap();
        wait_until(&mut flooding, |dropped| dropped == 0.0);
    }

    #[test]
    fn a_udp_capacity_holds_in_both_families_without_the_operator() {
        let services =
            format!("services: [{{protocol: UDP, port: {ECHO_PORT}, capacity: {{newFlowsPerSecond: 500}}}}]");
        let Some((mut site, _directory)) = site("pu", 1, &[("protection.yaml", &protection(&[&services]))])
        else {
            return;
        };
        site.fleet.operator = None;
        let established = established_client(&site);
        for target in [SERVER, SERVER6] {
            let mut flooding = forge_requests(&site, target);
            wait_until(&mut flooding, |dropped| dropped >= 0.9);
            assert_clients_are_served(&site, &established);
            assert!(flooding.share_dropped_during(SECOND) < 0.99, "the service does not get its capacity");
        }
    }

    mod alone {
        use super::*;

        #[test]
        fn a_tcp_capacity_is_shared_fairly_and_limits_each_source() {
            let Some((site, _directory)) = site("pt", 1, &[("protection.yaml", &protection(&[]))]) else {
                return;
            };
            let listener = site.fleet.edges[0]
                .netns
                .spawn(|| TcpListener::bind((SERVER, TCP_PORT)))
                .join()
                .unwrap()
                .unwrap();
            std::thread::spawn(move || listener.incoming().for_each(drop));
            for (per_source, expected) in [
                ("", [220..=340, 110..=120, 15..=15]),
                (", newFlowsPerSecondPerSource: 20", [50..=70, 50..=70, 15..=15]),
            ] {
                let services = format!(
                    "services: [{{protocol: TCP, port: {TCP_PORT}, capacity: {{newFlowsPerSecond: 140{per_source}}}}}]"
                );
                site.fleet.write_policy("protection.yaml", &protection(&[&services])).unwrap();
                let sources = [(1, 400), (2, 40), (3, 5)].map(|(host, rate)| connect_from(&site, host, rate));
                let connected = sources.map(|source| source.join().unwrap());
                assert!(
                    expected.iter().zip(&connected).all(|(range, count)| range.contains(count)),
                    "{connected:?}"
                );
            }
        }
    }
}
