//! Bots with real addresses at HAProxy, and the real traffic that resembles them.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::thread::sleep;
use std::time::{Duration, Instant};

use sluice_e2e::protection::{PATIENCE, SERVER6, mitigations};
use sluice_testkit::process::{eventually, program};
use socket2::{Domain, Socket, Type};

use super::scenario::Scenario;
use super::stage::Stage;

const AUTOMATIC: Scenario =
    Scenario { server: ("haproxy", 80), spec: "defences: {fairShare: Auto}", ..super::WEB };
const TIMEOUT: Duration = Duration::from_millis(900);
/// The bots attack from the first to the last of these seconds, and the second one is their deadline.
const ATTACK: [u32; 3] = [9, 11, 17];

#[derive(Clone, Copy)]
struct Client {
    /// Returns the source address of a connection from its number.
    source: fn(u32) -> IpAddr,
    connections: u32,
    per_second: u32,
    keeps_connections: bool,
    from_second: u32,
}

const VISITORS: Client = Client {
    source: |number| [100, 98, number as u8, 1].into(),
    connections: 1,
    per_second: 4,
    keeps_connections: false,
    from_second: 0,
};
const OFFICE: Client = Client { source: |_| [100, 99, 0, 1].into(), connections: 3, ..VISITORS };
const BOTS: Client = Client {
    source: |number| [100, 100, (number % 20) as u8, 1].into(),
    connections: 80,
    from_second: ATTACK[0],
    ..VISITORS
};

fn request(kept: &mut Option<Socket>, source: IpAddr, server: SocketAddr) -> std::io::Result<()> {
    let mut socket = match kept.take() {
        Some(socket) => socket,
        None => {
            let socket = Socket::new(Domain::for_address(server), Type::STREAM, None)?;
            socket.bind(&SocketAddr::new(source, 0).into())?;
            socket.connect_timeout(&server.into(), TIMEOUT)?;
            socket
        }
    };
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")?;
    assert!(socket.read(&mut [0; 512])? > 0);
    *kept = Some(socket);
    Ok(())
}

impl Client {
    /// Runs one connection. Returns the requests after the deadline that were served, and those that failed.
    fn run(self, connection: u32, server: SocketAddr, began: Instant) -> [u32; 2] {
        let (mut kept, mut outcomes) = (None, [0; 2]);
        for turn in self.from_second * self.per_second..ATTACK[2] * self.per_second {
            let number = turn * self.connections + connection;
            let due = Duration::from_secs(number.into()) / (self.per_second * self.connections);
            if began.elapsed() < due + TIMEOUT / 2 {
                sleep(due.saturating_sub(began.elapsed()));
                kept = kept.filter(|_| self.keeps_connections);
                let has_failed = request(&mut kept, (self.source)(number), server).is_err();
                outcomes[usize::from(has_failed)] += u32::from(turn >= ATTACK[1] * self.per_second);
            }
        }
        outcomes
    }
}

/// Returns for each client the share of its planned requests that was served, and its failures.
fn play<const N: usize>(scenario: Scenario, clients: [Client; N]) -> ([(f64, u32); N], Stage) {
    let (stage, server) = (Stage::start(&scenario, "Auto").unwrap(), SocketAddr::new(scenario.address, 80));
    let (netns, began) = (&stage.clients.netns, Instant::now());
    let start = |client: Client| {
        let threads =
            (0..client.connections).map(|number| netns.spawn(move || client.run(number, server, began)));
        (client, Vec::from_iter(threads))
    };
    let outcomes = clients.map(start).map(|(client, threads)| {
        let planned = client.connections * client.per_second * (ATTACK[2] - ATTACK[1]);
        let outcomes = threads.into_iter().map(|thread| thread.join().unwrap());
        let [served, failed] = outcomes.fold([0; 2], |sum, one| [sum[0] + one[0], sum[1] + one[1]]);
        (f64::from(served) / f64::from(planned), failed)
    });
    println!("served and failed: {outcomes:.2?}");
    (outcomes, stage)
}

fn shares(stage: &Stage) -> Vec<String> {
    let records = mitigations(&stage.fleet).unwrap().into_iter();
    records
        .filter(|(_, status)| status.fair_share.is_some())
        .map(|(_, status)| status.phase.to_string())
        .collect()
}

mod slow {
    use super::*;

    #[test]
    fn bots_are_held_back_and_an_office_is_not() {
        for keeps_connections in [false, true] {
            let ([visitors, office, bots], stage) =
                play(AUTOMATIC, [VISITORS, OFFICE, Client { keeps_connections, ..BOTS }]);
            assert!(visitors.1 == 0 && office.1 == 0 && bots.0 <= 0.1, "{}", stage.fleet.log_tails());
            assert_eq!(shares(&stage), ["Enforced"]);
        }
    }

    #[test]
    fn a_bot_that_changes_its_ipv6_address_is_one_source() {
        let visitors = Client {
            source: |number| [0x2001, 0xdb8, 0xc, 1 + number as u16, 0, 0, 0, 1].into(),
            ..VISITORS
        };
        let bot = Client {
            source: |number| [0x2001, 0xdb8, 0xc, 0, 0, 0, 1, number as u16].into(),
            connections: 20,
            ..BOTS
        };
        let ([visitors, bot], stage) = play(Scenario { address: SERVER6, ..AUTOMATIC }, [visitors, bot]);
        assert!(visitors.1 == 0 && bot.0 <= 0.1, "{}", stage.fleet.log_tails());
    }

    #[test]
    fn a_new_busy_source_loses_nothing_until_an_approval() {
        let proxy =
            Client { source: |_| [100, 100, 0, 1].into(), connections: 30, keeps_connections: true, ..BOTS };
        let ([_, proxy], stage) = play(Scenario { spec: "", ..AUTOMATIC }, [VISITORS, proxy]);
        assert_eq!((proxy.1, shares(&stage)), (0, vec!["Doubtful".to_owned()]));
        let cli = |line: &str| {
            let mut command = stage.fleet.hub.command(program("kubectl-sluice").unwrap());
            let output =
                command.args(line.split(' ')).arg("--data").arg(stage.fleet.data()).output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        assert!(cli("why 100.100.0.1").contains("heavy-sources: RateLimit (Audit"));
        cli(&format!("mitigations approve {}", mitigations(&stage.fleet).unwrap()[0].0));
        let is_blocked = |address| cli(&format!("why {address}")).contains("is partly blocked");
        eventually(PATIENCE, || Ok(is_blocked("100.100.0.1").then_some(()))).unwrap();
        assert!(!is_blocked("100.98.1.1"));
    }

    #[test]
    fn a_new_address_of_a_cdn_gets_no_limit() {
        let known = Client {
            source: |number| [100, 99, (number % 2) as u8, 1].into(),
            connections: 20,
            keeps_connections: true,
            ..VISITORS
        };
        let new = Client { source: |_| [100, 100, 0, 1].into(), from_second: ATTACK[0], ..known };
        let ([.., new], stage) = play(AUTOMATIC, [VISITORS, known, new]);
        assert_eq!((new.1, shares(&stage).len()), (0, 0));
    }

    #[test]
    fn uploads_and_downloads_get_no_limit() {
        let transfers = [
            (
                ("iperf", 5201),
                "transfer --bytes 1",
                &["transfer --time 5", "transfer --time 5 --reverse"][..],
            ),
            (("ngtcp2", 443), "ngtcp2", &["ngtcp2_download"]),
        ];
        for (server, visit, transfers) in transfers {
            let stage = Stage::start(&Scenario { server, ..AUTOMATIC }, "Auto").unwrap();
            for host in 0..4 {
                stage.ask(visit, host).unwrap();
                sleep(Duration::from_secs(2));
            }
            transfers.iter().zip(10..).for_each(|(transfer, host)| stage.ask(transfer, host).unwrap());
            assert_eq!(shares(&stage), [""; 0], "{}", server.0);
        }
    }
}
