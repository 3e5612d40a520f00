//! Bots with real addresses at HAProxy, and the real traffic that resembles them.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::thread::sleep;
use std::time::{Duration, Instant};

use sluice_crds::{MitigationPhase, XdpMitigationStatus};
use sluice_e2e::protection::{PATIENCE, SERVER, SERVER6, mitigations};
use sluice_testkit::process::eventually;
use socket2::{Domain, Socket, Type};

use super::scenario::Scenario;
use super::stage::Stage;
use crate::webhook::webhook;

/// The stage's threshold makes 50 per second the lowest limit.
const AUTOMATIC: Scenario =
    Scenario { server: ("haproxy", 80), spec: "defences: {fairShare: Auto}", ..super::WEB };
const STATED: Scenario = Scenario {
    spec: "services: [{protocol: TCP, port: 80, capacity: {newFlowsPerSecond: 60, requestsPerSecond: 70}}]",
    ..AUTOMATIC
};
/// A client that has to repeat its SYN fails.
const TIMEOUT: Duration = Duration::from_millis(900);
/// The seconds at which a surge begins, by which its limit must apply, and at which it ends.
const SURGE: u32 = 9;
const DEADLINE: u32 = SURGE + 2;
const END: u32 = 17;

#[derive(Clone, Copy)]
struct Client {
    /// Returns the source address of a request from its number.
    source: fn(u32) -> IpAddr,
    connections: u32,
    /// Of each connection.
    per_second: u32,
    keeps_connections: bool,
    from_second: u32,
}

/// The requests of one kind of client after the deadline.
#[derive(Clone, Copy, Debug, Default)]
struct Outcome {
    served: u32,
    failed: u32,
}

/// The packets per second that reached the server after the deadline.
#[derive(Clone, Copy, Debug)]
struct Arrivals {
    new_flows: u32,
    requests: u32,
}

const VISITORS: Client = Client {
    source: |number| [100, 98, number as u8, 1].into(),
    connections: 1,
    per_second: 4,
    keeps_connections: false,
    from_second: 0,
};
const OFFICE: Client = Client { source: |_| [100, 99, 0, 1].into(), per_second: 3, ..VISITORS };
/// Five times the stated capacity. No connection waits for its previous request.
const BOTS: Client = Client {
    source: |number| [100, 100, (number % 10) as u8, 1].into(),
    connections: 300,
    per_second: 1,
    keeps_connections: false,
    from_second: SURGE,
};
const CDN: Client = Client { source: |number| [100, 101, (number % 10) as u8, 1].into(), ..VISITORS };

fn request(kept: Option<Socket>, source: IpAddr, server: SocketAddr) -> std::io::Result<Socket> {
    let mut socket = match kept {
        Some(socket) => socket,
        None => {
            let socket = Socket::new(Domain::for_address(server), Type::STREAM, None)?;
            // An abandoned request must not be repeated.
            socket.set_linger(Some(Duration::ZERO))?;
            socket.bind(&SocketAddr::new(source, 0).into())?;
            socket.connect_timeout(&server.into(), TIMEOUT)?;
            socket
        }
    };
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")?;
    assert!(socket.read(&mut [0; 512])? > 0);
    Ok(socket)
}

impl Client {
    /// Runs one connection until the second `end`.
    fn run(self, connection: u32, server: SocketAddr, began: Instant, end: u32) -> Outcome {
        let mut kept = None;
        let mut outcome = Outcome::default();
        for turn in self.from_second * self.per_second..end * self.per_second {
            let number = turn * self.connections + connection;
            let due = Duration::from_secs(number.into()) / (self.per_second * self.connections);
            if began.elapsed() > due + TIMEOUT / 2 {
                continue;
            }
            sleep(due.saturating_sub(began.elapsed()));
            let source = (self.source)(number);
            let reused = kept.filter(|(own, _)| self.keeps_connections && *own == source);
            kept =
                request(reused.map(|(_, socket)| socket), source, server).ok().map(|socket| (source, socket));
            if turn >= DEADLINE * self.per_second {
                outcome.served += u32::from(kept.is_some());
                outcome.failed += u32::from(kept.is_none());
            }
        }
        outcome
    }

    fn start(
        self,
        stage: &Stage,
        address: IpAddr,
        began: Instant,
        end: u32,
    ) -> Vec<std::thread::JoinHandle<Outcome>> {
        let server = SocketAddr::new(address, 80);
        let start = |connection| stage.clients.netns.spawn(move || self.run(connection, server, began, end));
        (0..self.connections).map(start).collect()
    }
}

/// Counts the packets that XDP lets through to the server during this time.
fn count_arrivals(stage: &Stage, seconds: u32) -> Arrivals {
    let edge = &stage.fleet.edges[0].netns;
    let rules = "tcp dport 80 tcp flags syn counter; tcp dport 80 tcp flags psh counter";
    edge.run(
        "nft",
        &[&format!("table inet arrivals {{ chain c {{ type filter hook input priority 0; {rules}; }}; }}")],
    )
    .unwrap();
    let began = Instant::now();
    sleep(Duration::from_secs(seconds.into()));
    let listing = edge.run("nft", &["list table inet arrivals"]).unwrap();
    let elapsed = began.elapsed().as_secs_f64();
    edge.run("nft", &["delete table inet arrivals"]).unwrap();
    let mut rates = listing.split("packets ").skip(1).map(|rest| {
        let packets: f64 = rest.split(' ').next().unwrap().parse().unwrap();
        (packets / elapsed).round() as u32
    });
    Arrivals { new_flows: rates.next().unwrap(), requests: rates.next().unwrap() }
}

fn play<const N: usize>(scenario: Scenario, clients: [Client; N]) -> ([Outcome; N], Arrivals, Stage) {
    let stage = Stage::start(&scenario, "Auto").unwrap();
    let began = Instant::now();
    let running = clients.map(|client| client.start(&stage, scenario.address, began, END));
    sleep(Duration::from_secs(DEADLINE.into()).saturating_sub(began.elapsed()));
    let arrivals = count_arrivals(&stage, END - DEADLINE - 1);
    let outcomes = running.map(|threads| {
        let mut sum = Outcome::default();
        for outcome in threads.into_iter().map(|thread| thread.join().unwrap()) {
            sum.served += outcome.served;
            sum.failed += outcome.failed;
        }
        sum
    });
    println!("{outcomes:?}, {arrivals:?}");
    (outcomes, arrivals, stage)
}

fn records(stage: &Stage) -> Vec<XdpMitigationStatus> {
    mitigations(&stage.fleet).unwrap().into_iter().map(|(_, status)| status).collect()
}

/// Leaves out the proposals, which a port with one stated rate gets for a surge of the other load.
fn limits(stage: &Stage) -> Vec<XdpMitigationStatus> {
    records(stage).into_iter().filter(|record| record.phase != MitigationPhase::Doubtful).collect()
}

fn assert_gets_capacity(arrived: u32, capacity: u32, stage: &Stage) {
    let percent = 100 * arrived / capacity;
    assert!(
        (90..=125).contains(&percent),
        "{arrived} of {capacity}: {:#?}{}",
        records(stage),
        stage.fleet.log_tails()
    );
}

mod slow {
    use super::*;

    #[test]
    fn beside_bots_at_five_times_a_capacity_visitors_and_an_office_lose_nothing() {
        let ([visitors, office, _], arrivals, stage) = play(STATED, [VISITORS, OFFICE, BOTS]);
        assert_eq!([visitors.failed, office.failed], [0, 0], "{}", stage.fleet.log_tails());
        assert_gets_capacity(arrivals.new_flows, 60, &stage);
    }

    #[test]
    fn bots_that_keep_their_connections_meet_the_capacity_for_requests() {
        let spec = "services: [{protocol: TCP, port: 80, capacity: {requestsPerSecond: 60}}]";
        let bots = Client { keeps_connections: true, ..BOTS };
        let ([visitors, office, _], arrivals, stage) =
            play(Scenario { spec, ..STATED }, [VISITORS, OFFICE, bots]);
        assert_eq!([visitors.failed, office.failed], [0, 0], "{}", stage.fleet.log_tails());
        assert_gets_capacity(arrivals.requests, 60, &stage);
        let [record] = &limits(&stage)[..] else { panic!("{:#?}", records(&stage)) };
        assert_eq!((record.phase, record.request_limit), (MitigationPhase::Enforced, Some(60)));
        assert!(
            record.heaviest_sources.iter().all(|source| source.prefix.starts_with("100.100.")),
            "{record:#?}"
        );
    }

    #[test]
    fn the_addresses_of_one_ipv6_site_get_one_share() {
        let visitors =
            Client { source: |number| [0x2001, 0xdb8, 0xd, number as u16, 0, 0, 0, 1].into(), ..VISITORS };
        let bots = Client { source: |number| [0x2001, 0xdb8, 0xc, number as u16, 0, 0, 0, 1].into(), ..BOTS };
        let ([visitors, _], arrivals, stage) =
            play(Scenario { address: SERVER6, ..STATED }, [visitors, bots]);
        assert_eq!(visitors.failed, 0, "{}", stage.fleet.log_tails());
        assert_gets_capacity(arrivals.new_flows, 60, &stage);
    }

    #[test]
    fn below_a_capacity_a_cdn_a_sync_client_a_school_and_players_lose_nothing() {
        let spec = "defences: {fairShare: Auto}\n  services: [{protocol: TCP, port: 80, capacity: {newFlowsPerSecond: 150}}, \
            {protocol: UDP, port: 7777, capacity: {requestsPerSecond: 250}}]";
        let surge = Client { from_second: SURGE, ..VISITORS };
        let cdn = Client { connections: 15, from_second: SURGE, ..CDN };
        let school = Client { source: OFFICE.source, connections: 15, ..surge };
        let sync_client = Client {
            source: |_| [100, 99, 1, 1].into(),
            connections: 12,
            per_second: 10,
            keeps_connections: true,
            ..surge
        };
        let players = Client {
            source: |number| [100, 102, (number % 16) as u8, 1].into(),
            connections: 16,
            ..sync_client
        };
        let (outcomes, _, stage) =
            play(Scenario { spec, ..AUTOMATIC }, [VISITORS, cdn, school, sync_client, players]);
        assert_eq!(outcomes.map(|outcome| outcome.failed), [0; 5], "{}", stage.fleet.log_tails());
        assert_eq!(lost_by_udp_players(&stage, 10), 0);
        assert_eq!(limits(&stage), []);
    }

    #[test]
    fn a_client_that_uses_nearly_the_whole_capacity_in_bursts_loses_nothing() {
        let stage = Stage::start(&STATED, "Auto").unwrap();
        let began = Instant::now();
        let bursts = (0..57).map(|_| {
            stage.clients.netns.spawn(move || {
                let is_served = |second: &u64| {
                    sleep(Duration::from_secs(*second).saturating_sub(began.elapsed()));
                    request(None, (OFFICE.source)(0), SocketAddr::new(SERVER, 80)).is_ok()
                };
                (1..11).filter(is_served).count()
            })
        });
        let served: usize = Vec::from_iter(bursts).into_iter().map(|thread| thread.join().unwrap()).sum();
        assert_eq!((served, records(&stage)), (570, vec![]));
    }

    /// Each player sends twenty updates per second for five seconds. Returns the number that got no answer.
    fn lost_by_udp_players(stage: &Stage, players: u8) -> usize {
        const UPDATES: usize = 100;
        let server =
            stage.fleet.edges[0].netns.spawn(|| UdpSocket::bind((SERVER, 7777))).join().unwrap().unwrap();
        std::thread::spawn(move || {
            while let Ok((_, player)) = server.recv_from(&mut [0; 64]) {
                server.send_to(b"state", player).unwrap();
            }
        });
        let play = |host: u8| {
            stage.clients.netns.spawn(move || {
                let socket = UdpSocket::bind((IpAddr::from([100, 103, host, 1]), 0)).unwrap();
                socket.set_read_timeout(Some(TIMEOUT)).unwrap();
                for _ in 0..UPDATES {
                    socket.send_to(b"update", (SERVER, 7777)).unwrap();
                    sleep(Duration::from_millis(50));
                }
                UPDATES - (0..UPDATES).take_while(|_| socket.recv(&mut [0; 64]).is_ok()).count()
            })
        };
        let threads = Vec::from_iter((0..players).map(play));
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    }

    #[test]
    fn under_auto_a_surge_through_a_cdn_gets_the_rate_at_which_the_node_took_notice() {
        let surge = Client { connections: 120, per_second: 1, from_second: SURGE, ..CDN };
        let (outcomes, arrivals, stage) = play(AUTOMATIC, [CDN, surge]);
        assert_gets_capacity(arrivals.new_flows, 50, &stage);
        let served: u32 = outcomes.iter().map(|outcome| outcome.served).sum();
        assert!(served >= 45 * (END - DEADLINE), "{outcomes:?}");
    }

    #[test]
    fn under_auto_bots_are_held_back_although_each_visitor_loads_forty_assets() {
        // Four visitors are there at a time, each for 40 requests.
        let visitors = Client {
            source: |number| [100, 98, (number / 160 * 4 + number % 4) as u8, 1].into(),
            connections: 4,
            per_second: 10,
            keeps_connections: true,
            from_second: 0,
        };
        let bots = Client {
            source: |number| [100, 100, (number % 8) as u8, 1].into(),
            connections: 40,
            from_second: SURGE,
            ..visitors
        };
        let ([visitors, _], arrivals, stage) = play(AUTOMATIC, [visitors, bots]);
        assert_eq!(visitors.failed, 0, "{}", stage.fleet.log_tails());
        let limit = records(&stage).iter().find_map(|record| record.request_limit).unwrap();
        assert!((150..=200).contains(&limit), "{limit}");
        assert_gets_capacity(arrivals.requests, limit, &stage);
    }

    #[test]
    fn a_surge_passes_until_an_approval_whose_limit_survives_a_restart() {
        let mut stage = Stage::start(&Scenario { spec: "", ..AUTOMATIC }, "Auto").unwrap();
        let messages = webhook(&stage.fleet.hub);
        let fleet = "{feedTargets: [{prefix: 127.0.0.1/32, ports: [8080]}], notifications: {webhooks: [{url: 'http://127.0.0.1:8080/hook'}]}}";
        stage.fleet.write_policy("fleet.yaml", fleet).unwrap();
        let began = Instant::now();
        let proxy = Client { source: |_| [100, 100, 0, 1].into(), connections: 150, ..BOTS };
        for client in [VISITORS, proxy] {
            client.start(&stage, SERVER, began, 60);
        }
        let find_doubt =
            || Ok(mitigations(&stage.fleet)?.into_iter().find(|(_, status)| status.limit.is_some()));
        let (name, doubt) = eventually(PATIENCE / 2, find_doubt).unwrap();
        assert_eq!(
            (doubt.phase, doubt.heaviest_sources[0].prefix.as_str()),
            (MitigationPhase::Doubtful, "100.100.0.1/32")
        );
        assert!(doubt.message.unwrap().contains(&format!("approve {name} --limit RATE")));
        assert!(count_arrivals(&stage, 2).new_flows >= 140);
        println!("{}", stage.cli(&format!("mitigations describe {name}")));
        let [message] = &Vec::from_iter(messages.try_iter())[..] else { panic!("not one message") };
        assert_eq!(message["event"], "surge");
        assert!(message["text"].as_str().unwrap().contains("mitigations approve edge-"), "{message}");
        assert!(stage.cli("why 100.100.0.1").contains("new-flows: RateLimit (Audit"));

        assert!(
            stage
                .cli(&format!("mitigations approve {name} --limit 51"))
                .contains("write a limit from 1 to 50")
        );
        assert!(stage.cli(&format!("mitigations approve {name} --limit 30")).contains("Enforced"));
        sleep(Duration::from_secs(2));
        assert_gets_capacity(count_arrivals(&stage, 3).new_flows, 30, &stage);
        let is_blocked = |address| stage.cli(&format!("why {address}")).contains("is partly blocked");
        assert!(is_blocked("100.100.0.1") && !is_blocked("100.98.1.1"));

        stage.fleet.edges[0].agent = None;
        stage.fleet.start_agent(0).unwrap();
        for _ in 0..3 {
            assert_gets_capacity(count_arrivals(&stage, 3).new_flows, 30, &stage);
        }
    }

    #[test]
    fn uploads_and_downloads_get_no_limit() {
        let transfers = [
            (
                ("iperf", 5201),
                "transfer --bytes 1",
                &["transfer --time 5", "transfer --time 5 --parallel 4", "transfer --time 5 --reverse"][..],
            ),
            (("ngtcp2", 443), "ngtcp2", &["ngtcp2_download"]),
        ];
        for (server, visit, transfers) in transfers {
            let stage = Stage::start(&Scenario { server, ..AUTOMATIC }, "Auto").unwrap();
            for host in 0..4 {
                stage.ask(visit, host).unwrap();
                sleep(Duration::from_secs(2));
            }
            for (transfer, host) in transfers.iter().zip(10..) {
                stage.ask(transfer, host).unwrap();
            }
            assert_eq!(records(&stage), [], "{}", server.0);
        }
    }
}
