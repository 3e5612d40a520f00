//! The end of a BGP session after BFD fails, with a scripted router.

use std::net::UdpSocket;
use std::time::Duration;

use sluice_bgp::Bfd;

use crate::harness::{IPV4, Speaker, TIMEOUT};
use crate::mock::{Mock, NOTIFICATION, UPDATE};
use crate::network::Network;

const TIMERS: Bfd = Bfd { interval: Duration::from_millis(300), multiplier: 3 };
const DOWN: u8 = 1;
const INIT: u8 = 2;

/// Answers the node's next BFD packet with this state, and a detection time of 3 seconds.
fn answer(socket: &UdpSocket, state: u8) {
    let mut received = [0; 24];
    socket.recv(&mut received).unwrap();
    let second = 1_000_000_u32.to_be_bytes();
    let (header, own_discriminator, no_echo) = ([0x20, state << 6, 3, 24], [0, 0, 0, 1], [0; 4]);
    let node_discriminator: [u8; 4] = received[4..8].try_into().unwrap();
    let packet = [header, own_discriminator, node_discriminator, second, second, no_echo].concat();
    socket.send_to(&packet, "192.0.2.2:3784").unwrap();
}

/// Brings BGP and BFD up, lets `fail` end BFD, and returns the node's NOTIFICATION.
fn notification_after(network: &Network, fail: impl FnOnce(&UdpSocket)) -> Option<Vec<u8>> {
    let (mock, socket) =
        network.on_router(|| (Mock::listen_on(IPV4), UdpSocket::bind("192.0.2.1:3784").unwrap()));
    socket.set_ttl(255).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let speaker = Speaker::start(mock.wanted(|peer| peer.config.bfd = Some(TIMERS)));
    let mut connection = mock.accept();
    connection.next(UPDATE).unwrap();
    answer(&socket, INIT);
    speaker.wait(|status| status.bfd_is_up == Some(true));
    fail(&socket);
    speaker.wait_for_failure("BFD lost contact");
    connection.next(NOTIFICATION)
}

#[test]
fn silent_router_gets_a_cease() {
    let Some(network) = Network::direct() else { return };
    assert_eq!(notification_after(&network, |_| {}), Some(vec![6, 10]));
}

#[test]
fn router_that_reports_down_gets_no_cease() {
    let Some(network) = Network::direct() else { return };
    assert_eq!(notification_after(&network, |socket| answer(socket, DOWN)), None);
}
