//! Generated overloads of real servers that have a finite speed. No kind of client may do worse with a capacity than under Observe.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::thread::{scope, sleep};
use std::time::Duration;

use etherparse::PacketBuilder;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sluice_e2e::protection::{SERVER, SERVER4, protection_above};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use super::floods::{enet_connect, stun_binding_request};
use super::scenario::Scenario;
use super::stage::Stage;

/// The requests per second that each server can take. Its two stated rates add up to nine tenths of that.
const SPEED: u32 = 400;
const CALM: Duration = Duration::from_secs(10);
const OVERLOAD: Duration = Duration::from_secs(18);
/// The two runs differ by chance.
const TOLERANCE: f64 = 0.05;

struct Service {
    server: (&'static str, u16),
    flood: Flood,
    clients: &'static [Client],
}

#[derive(Clone, Copy)]
enum Flood {
    /// They ask as fast as the server answers.
    Bots,
    /// Each forged flow repeats this payload. The server answers it.
    ForgedFlows(fn(u64) -> Vec<u8>),
}

#[derive(Clone, Copy, Debug)]
struct Client {
    /// A function `ask_…` of `programs.sh` that prints a score.
    function: &'static str,
    /// One client starts at each of these seconds.
    starts: &'static [u64],
}

const SITE: Service = Service {
    server: ("slow_nginx 400", 80),
    flood: Flood::Bots,
    clients: &[
        Client { function: "page", starts: &[0, 2, 4, 6, 11, 13, 15, 17, 19, 21] },
        Client { function: "download", starts: &[3, 12, 16, 20] },
    ],
};
const RELAY: Service = Service {
    server: ("coturn", 3478),
    flood: Flood::ForgedFlows(stun_binding_request),
    clients: &[
        Client { function: "call 20", starts: &[0, 0, 0] },
        Client { function: "call 5", starts: &[13] },
    ],
};
const GAME: Service = Service {
    server: ("game", 7777),
    flood: Flood::ForgedFlows(enet_connect),
    clients: &[
        Client { function: "player 24", starts: &[0, 0, 0, 1, 1, 1] },
        Client { function: "player 5", starts: &[13, 18] },
    ],
};

#[derive(Clone, Copy, Debug)]
struct Attack {
    senders: u32,
    /// The senders are spread over this many /24s.
    networks: u32,
    /// The datagrams of all forged flows.
    per_second: u64,
}

impl Attack {
    fn generate(seed: u64) -> Attack {
        let mut random = StdRng::seed_from_u64(seed);
        let senders = *[10, 30, 200, 600, 2_000, 5_000].choose(&mut random).unwrap();
        let networks = if random.random() { senders.min(32) } else { senders };
        Attack { senders, networks, per_second: u64::from(SPEED) * random.random_range(1..=4) }
    }

    fn source(&self, first: Ipv4Addr, sender: u32) -> Ipv4Addr {
        (first.to_bits() + ((sender % self.networks) << 8) + sender / self.networks + 1).into()
    }

    fn run(self, service: &Service, stage: &Stage) {
        match service.flood {
            Flood::Bots => stage.clients.netns.spawn(move || self.run_bots()).join().unwrap(),
            Flood::ForgedFlows(payload) => {
                let port = service.server.1;
                let _flooding =
                    stage.flood(self.per_second, move |number, _| self.frame(number, port, payload));
                sleep(OVERLOAD);
            }
        }
    }

    fn frame(&self, number: u64, port: u16, payload: fn(u64) -> Vec<u8>) -> Vec<u8> {
        let sender = (number % u64::from(self.senders)) as u32;
        let source = self.source(Ipv4Addr::new(100, 64, 0, 0), sender);
        let header = PacketBuilder::ethernet2([0; 6], [0; 6]).ipv4(source.octets(), SERVER4.octets(), 50);
        let mut frame = Vec::new();
        header.udp(30_000 + sender as u16, port).write(&mut frame, &payload(sender.into())).unwrap();
        frame
    }

    fn run_bots(self) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        for bot in 0..self.senders {
            let source = self.source(Ipv4Addr::new(100, 100, 0, 0), bot);
            runtime.spawn(async move {
                // The bots start within two seconds.
                tokio::time::sleep(Duration::from_secs(2) * bot / self.senders).await;
                loop {
                    let _ = request_endlessly(source.into()).await;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            });
        }
        runtime.block_on(async { tokio::time::sleep(OVERLOAD).await });
    }
}

async fn request_endlessly(source: IpAddr) -> std::io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(source, 0))?;
    let mut connection = socket.connect(SocketAddr::new(SERVER, 80)).await?;
    loop {
        connection.write_all(b"GET /asset HTTP/1.1\r\nHost: shop\r\n\r\n").await?;
        if connection.read(&mut [0; 512]).await? == 0 {
            return Ok(());
        }
    }
}

impl Service {
    fn start(&self, mode: &str) -> Stage {
        let port = self.server.1;
        let protocol = if matches!(self.flood, Flood::Bots) { "TCP" } else { "UDP" };
        let capacity = format!("newFlowsPerSecond: {}, requestsPerSecond: {}", SPEED / 10, SPEED * 8 / 10);
        let services =
            format!("services: [{{protocol: {protocol}, port: {port}, capacity: {{{capacity}}}}}]");
        let policy = protection_above("{}", &[&format!("mode: {mode}"), &services]);
        let stage = Stage::with_policies(&Scenario { server: self.server, ..super::WEB }, &policy).unwrap();
        // This stands for a UDP server whose socket overflows.
        let overflow = format!("udp dport {port} limit rate over {SPEED}/second burst 50 packets drop");
        let table =
            format!("table inet speed {{ chain c {{ type filter hook input priority 0; {overflow}; }}; }}");
        stage.fleet.edges[0].netns.run("nft", &[&table]).unwrap();
        stage
    }

    /// Returns the mean score of each kind of client.
    fn play(&self, stage: &Stage, attack: Attack) -> Vec<f64> {
        scope(|scope| {
            let mut hosts = 0..;
            let running = Vec::from_iter(self.clients.iter().map(|client| {
                Vec::from_iter(client.starts.iter().zip(&mut hosts).map(|(second, host)| {
                    scope.spawn(move || {
                        sleep(Duration::from_secs(*second));
                        stage.score(client.function, host)
                    })
                }))
            }));
            sleep(CALM);
            attack.run(self, stage);
            let mean = |threads: Vec<std::thread::ScopedJoinHandle<f64>>| {
                let count = threads.len() as f64;
                threads.into_iter().map(|thread| thread.join().unwrap()).sum::<f64>() / count
            };
            running.into_iter().map(mean).collect()
        })
    }

    /// Returns a line for each kind of client that does worse than in the control.
    fn compare_with_control(&self, seed: u64) -> Vec<String> {
        let attack = Attack::generate(seed);
        let [limited, control] = scope(|scope| {
            let runs =
                ["Auto", "Observe"].map(|mode| scope.spawn(move || self.play(&self.start(mode), attack)));
            runs.map(|run| run.join().unwrap())
        });
        let mut failures = Vec::new();
        for ((client, limited), control) in self.clients.iter().zip(limited).zip(control) {
            let line =
                format!("{attack:?}, {}: {limited:.2}, and {control:.2} under Observe", client.function);
            println!("{line}");
            if limited < control - TOLERANCE {
                failures.push(line);
            }
        }
        failures
    }

    fn check(&self, seeds: std::ops::Range<u64>) {
        let failures = Vec::from_iter(seeds.flat_map(|seed| self.compare_with_control(seed)));
        assert!(failures.is_empty(), "{failures:#?}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn pages_and_downloads_beside_bots_at_nginx() {
        SITE.check(0..8);
    }

    #[test]
    fn calls_beside_forged_flows_at_coturn() {
        RELAY.check(8..14);
    }

    #[test]
    fn players_beside_forged_flows_at_an_enet_game() {
        GAME.check(14..20);
    }
}
