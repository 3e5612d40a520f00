//! Crowds that resemble floods: new resolvers, which repeat a truncated query over TCP, and the clients of an overloaded server.

use std::io::{Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use sluice_e2e::protection::SERVER;
use sluice_frames::clients::dns_query_for;
use socket2::{Domain, Socket, Type};

use super::stage::{RATE, Stage};

const TIMEOUT: Duration = Duration::from_secs(5);
const PER_SECOND: u32 = RATE as u32 / 2;

/// Returns whether the resolver needed TCP.
fn resolve(number: u32) -> std::io::Result<bool> {
    let source = SocketAddr::from(([100, 98, number as u8, 1 + (number >> 8) as u8], 0));
    let (server, query) = (SocketAddr::new(SERVER, 53), dns_query_for(number as u16, "www.shop", 1));
    let (udp, mut header) = (UdpSocket::bind(source)?, [0; 12]);
    udp.set_read_timeout(Some(TIMEOUT))?;
    udp.send_to(&query, server)?;
    udp.recv(&mut header)?;
    let is_truncated = header[2] & 2 != 0;
    if is_truncated {
        let mut tcp = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        tcp.bind(&source.into())?;
        tcp.connect_timeout(&server.into(), TIMEOUT)?;
        tcp.set_read_timeout(Some(TIMEOUT))?;
        tcp.write_all(&[&(query.len() as u16).to_be_bytes()[..], &query].concat())?;
        tcp.read_exact(&mut header)?;
    }
    Ok(is_truncated)
}

mod slow {
    use super::*;

    #[test]
    fn a_crowd_of_resolvers_stays_on_udp() {
        let stage = Stage::start(&crate::apps::DNS, "Auto").unwrap();
        stage.ask("dig", 0).unwrap();
        let crowd = stage.clients.netns.spawn(|| {
            let began = Instant::now();
            let resolvers = Vec::from_iter((0..8 * PER_SECOND).map(|number| {
                std::thread::sleep(
                    (Duration::from_secs(number.into()) / PER_SECOND).saturating_sub(began.elapsed()),
                );
                std::thread::spawn(move || resolve(number))
            }));
            resolvers.into_iter().map(|one| u32::from(one.join().unwrap().unwrap())).sum::<u32>()
        });
        let truncated = crowd.join().unwrap();
        println!("{truncated} of {} queries truncated", 8 * PER_SECOND);
        assert!((1..50).contains(&truncated), "{}", stage.fleet.log_tails());
    }

    #[test]
    fn the_offices_behind_an_overloaded_server_lose_no_request() {
        let stage = Stage::start(&crate::apps::TIME, "Auto").unwrap();
        let server =
            stage.fleet.edges[0].netns.spawn(|| UdpSocket::bind((SERVER, 5060))).join().unwrap().unwrap();
        std::thread::spawn(move || {
            for number in 0..u64::MAX {
                let (_, phone) = server.recv_from(&mut [0; 128]).unwrap();
                if number % 3 == 0 {
                    server.send_to(b"SIP/2.0 200 OK\r\n", phone).unwrap();
                }
            }
        });
        let mut offices = stage.flood(2 * RATE, crate::apps::floods::subscriptions);
        assert_eq!(offices.share_dropped_during(Duration::from_secs(12)), 0.0, "{}", stage.fleet.log_tails());
    }
}
