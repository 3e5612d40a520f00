//! Probes through the tunnel, against the simulated backend.

use sluice_health::{Check, Route};
use sluice_plan::Probe;
use tokio::net::TcpListener;

use crate::backend::{Backend, Behaviour, OPEN_PORT, tunnel};
use crate::{Checker, SHORT, assert_fails, check, http, outcome, udp};

const CLOSED_PORT: u16 = 81;

fn unreachable() -> Behaviour {
    Behaviour { loses: usize::MAX, ..Behaviour::default() }
}

fn responding(status: u16, body: usize) -> Behaviour {
    let response = format!("HTTP/1.1 {status} X\r\nContent-Length: {body}\r\n\r\n{}", "x".repeat(body));
    Behaviour { response, ..Behaviour::default() }
}

fn through(probe: Probe, port: u16) -> Check {
    check(probe, Route::Tunnel(tunnel(false, port)))
}

fn impatient(check: Check) -> Check {
    Check { timeout: SHORT, ..check }
}

/// Returns the result, and the numbers of FINs and resets that the check sent.
async fn run(check: Check, behaviour: Behaviour) -> (Result<(), String>, (usize, usize)) {
    let (backend, sessions) = Backend::start(behaviour);
    (outcome(check, Some(sessions)).await, backend.endings().await)
}

#[tokio::test]
async fn tcp_connects_and_closes_gracefully_in_both_families() {
    for is_ipv6 in [false, true] {
        let check = check(Probe::Tcp, Route::Tunnel(tunnel(is_ipv6, OPEN_PORT)));
        assert_eq!(run(check, Behaviour::default()).await, (Ok(()), (1, 0)));
    }
}

#[tokio::test]
async fn a_backend_that_never_closes_is_reset() {
    let behaviour = Behaviour { never_closes: true, ..Behaviour::default() };
    assert_eq!(run(through(Probe::Tcp, OPEN_PORT), behaviour).await, (Ok(()), (1, 1)));
}

#[tokio::test]
async fn lost_packets_are_sent_again_within_a_one_second_timeout() {
    let ping = check(Probe::Tunnel, Route::Ping(tunnel(false, OPEN_PORT)));
    for check in [through(Probe::Tcp, OPEN_PORT), through(udp("you"), OPEN_PORT), ping] {
        let behaviour = Behaviour { loses: 2, has_agent: true, ..Behaviour::default() };
        assert_eq!(run(Check { timeout: SHORT * 3, ..check }, behaviour).await.0, Ok(()));
    }
}

#[tokio::test]
async fn http_exchanges_more_than_the_buffers_hold_in_small_packets() {
    let (backend, sessions) = Backend::start(responding(200, 12_000));
    let probe = http(&format!("/{}", "p".repeat(5000)), false);
    assert_eq!(outcome(through(probe, OPEN_PORT), Some(sessions)).await, Ok(()));
    assert_eq!(backend.endings().await, (1, 0));
    assert_eq!(backend.seen().largest_reply, 1200);
}

#[tokio::test]
async fn each_cause_has_its_own_message() {
    let cases = [
        (
            impatient(through(Probe::Tcp, OPEN_PORT)),
            unreachable(),
            "no reply through the GUE tunnel to 192.0.2.12",
        ),
        (
            through(Probe::Tcp, CLOSED_PORT),
            Behaviour::default(),
            "connection refused on the VIP 203.0.113.1:81",
        ),
        (
            through(http("/", false), OPEN_PORT),
            responding(503, 0),
            "on 192.0.2.12: GET / returned status 503",
        ),
        (impatient(through(http("/", false), OPEN_PORT)), Behaviour::default(), "GET / got no response"),
        (
            impatient(through(udp(""), OPEN_PORT)),
            unreachable(),
            "run an agent there or set up the tunnel device",
        ),
        (impatient(through(udp(""), CLOSED_PORT)), Behaviour::default(), "no UDP reply from the VIP"),
        (through(udp("yes"), OPEN_PORT), Behaviour::default(), "does not contain \"yes\""),
    ];
    for (check, behaviour, expected) in cases {
        assert_fails(run(check, behaviour).await.0, expected);
    }
}

#[tokio::test]
async fn a_check_on_another_port_also_needs_the_tunnel() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let both = |port| check(Probe::Tcp, Route::DirectAndTunnel(address, tunnel(false, port)));
    let agent = Behaviour { has_agent: true, ..Behaviour::default() };
    assert_eq!(run(both(OPEN_PORT), agent.clone()).await, (Ok(()), (0, 0)), "a pong");
    assert_eq!(run(both(OPEN_PORT), Behaviour::default()).await, (Ok(()), (0, 1)), "a SYN-ACK");
    assert_eq!(run(both(CLOSED_PORT), Behaviour::default()).await, (Ok(()), (0, 0)), "a reset");
    assert_fails(run(impatient(both(OPEN_PORT)), unreachable()).await.0, "no reply through");
    drop(listener);
    assert_fails(run(both(OPEN_PORT), agent).await.0, "refused");
}

#[tokio::test]
async fn a_tunnel_probe_needs_a_pong() {
    let ping = || check(Probe::Tunnel, Route::Ping(tunnel(false, OPEN_PORT)));
    assert_fails(run(ping(), Behaviour::default()).await.0, "no XDP program answered");
    assert_fails(run(impatient(ping()), unreachable()).await.0, "no reply through");
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn the_most_backends_share_the_ports_of_one_vip() {
        let ping = check(Probe::Tunnel, Route::Ping(tunnel(false, OPEN_PORT)));
        let (_backend, sessions) = Backend::start(Behaviour { has_agent: true, ..Behaviour::default() });
        let mut checker = Checker::start(Some(sessions));
        checker.want(vec![ping; 4096]);
        assert!(checker.until(|results| results.len() == 4096).await.iter().all(|health| health.healthy));
    }
}
