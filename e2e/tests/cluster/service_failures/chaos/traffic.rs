//! Sends traffic for the whole history: new and long-lived connections to VIPs and node ports, and datagrams to the nodes.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::thread::JoinHandle;
use std::time::Duration;

use sluice_testkit::netns::Netns;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::history::Node;
use super::journal::{Attempt, Datagram, Interruption, Journal, NEVER};
use super::manifests::PORTS;
use super::world::World;
use crate::cluster::lan_client::CLIENT;
use crate::cluster::{NODE_NAMES, address};

/// Each VIP gets a new connection this often. The other traffic uses multiples of it.
const TICK: Duration = Duration::from_millis(125);
/// Allows for one lost SYN.
pub const CONNECT_TIMEOUT: f64 = 1.8;
/// Longer than TCP's backoff after the longest single outage.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(70);
const HELD_FOR: f64 = 45.0;
/// Each connection takes the next one. On a reused port, conntrack would send it to the pod of a failed earlier connection, with or
/// without Sluice.
const CLIENT_PORTS: RangeInclusive<u16> = 10_000..=60_000;
/// Ends the traffic even if the history hangs.
const MAX_TICKS: usize = 12_000;

/// Stops the traffic when it is dropped.
pub struct Traffic(Option<DropGuard>, Vec<JoinHandle<()>>);

pub fn start(world: &World) -> Traffic {
    let (stop, cluster) = (CancellationToken::new(), &world.lan.cluster);
    let receiver = |node: Node| run_in(&cluster.netns(node), &stop, receive(world.journal.clone()));
    let mut threads = Vec::from_iter(world.nodes.iter().copied().map(receiver));
    threads.push(run_in(&world.lan.client.0, &stop, send(world.journal.clone(), world.nodes)));
    Traffic(Some(stop.drop_guard()), threads)
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.0.take();
        self.1.drain(..).for_each(|thread| _ = thread.join());
    }
}

fn run_in(
    netns: &Netns,
    stop: &CancellationToken,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let stop = stop.clone();
    netns.spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(stop.run_until_cancelled(work));
    })
}

/// Records and answers the datagrams that reach a node. Each holds its position in the journal.
async fn receive(journal: Journal) {
    for port in PORTS {
        let (socket, journal) =
            (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).await.unwrap(), journal.clone());
        tokio::spawn(async move {
            let mut position = [0; 8];
            while let Ok((_, client)) = socket.recv_from(&mut position).await {
                journal.write().datagrams[usize::from_be_bytes(position)].has_arrived = true;
                _ = socket.send_to(b"ok", client).await;
            }
        });
    }
    std::future::pending().await
}

async fn send(journal: Journal, nodes: &'static [Node]) {
    let (socket, mut ticks) = (UdpSocket::bind((CLIENT, 0)).await.unwrap(), interval(TICK));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ports = CLIENT_PORTS.cycle();
    // The period shares no factor with the number of nodes, so that every node port gets long-lived connections.
    let hold_period: usize = if nodes.len().is_multiple_of(2) { 31 } else { 32 };
    // The receivers bind their sockets meanwhile.
    sleep(Duration::from_millis(500)).await;
    for tick in 0..MAX_TICKS {
        ticks.tick().await;
        // The nodes take turns, so the total traffic does not depend on their number.
        let node = nodes[tick % nodes.len()];
        for port in PORTS {
            let position = {
                let mut entries = journal.write();
                entries.datagrams.push(Datagram { at: journal.now(), node, port, has_arrived: false });
                entries.datagrams.len() - 1
            };
            _ = socket.try_send_to(&position.to_be_bytes(), (address(node), port).into());
        }
        let targets = journal.write().targets.clone();
        for (position, target) in targets.iter().enumerate().filter(|(_, target)| target.until == NEVER) {
            for (node, server) in [(None, target.vip), (Some(node), (address(node), target.node_port).into())]
            {
                let holds = tick % if node.is_none() { 16 } else { hold_period } == position % 16;
                tokio::spawn(connect(journal.clone(), position, node, ports.next().unwrap(), server, holds));
            }
        }
    }
}

/// Sends one request on a new connection. If it `holds` the connection, it then repeats the request at random intervals.
async fn connect(
    journal: Journal,
    target: usize,
    node: Option<Node>,
    port: u16,
    server: SocketAddr,
    holds: bool,
) {
    let opened = journal.now();
    let first = timeout(Duration::from_secs_f64(CONNECT_TIMEOUT), async {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((CLIENT, port).into())?;
        let mut stream = BufReader::new(socket.connect(server).await?);
        Ok::<_, io::Error>((request(&mut stream).await?, stream))
    });
    let first = first.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let error = first.as_ref().err().map(|error| error.kind().to_string());
    journal.write().attempts.push(Attempt { at: opened, target, node, port, error });
    let Some(((pod, source), mut stream)) = first.ok().filter(|_| holds) else { return };
    journal.write().held_connections += 1;
    while journal.now() < opened + HELD_FOR {
        sleep(Duration::from_millis(rand::random_range(200..2_000))).await;
        let from = journal.now();
        let answer =
            timeout(ANSWER_TIMEOUT, request(&mut stream)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let (until, error) = (journal.now(), answer.as_ref().err().map(|error| error.kind().to_string()));
        if error.is_some() || until > from + 1.0 {
            let (pod, carrier) = (pod.clone(), carrier(source));
            journal.write().interruptions.push(Interruption {
                target,
                node,
                port,
                opened,
                pod,
                carrier,
                from,
                until,
                error,
            });
        }
        if answer.is_err() {
            return;
        }
    }
}

/// Returns the pod's name and the source address that it sees.
async fn request(stream: &mut BufReader<TcpStream>) -> io::Result<(String, Ipv4Addr)> {
    stream.get_mut().write_all(b"GET / HTTP/1.1\r\n\r\n").await?;
    let mut line = String::new();
    // The status, one header, an empty line and the body.
    for _ in 0..4 {
        line.clear();
        stream.read_line(&mut line).await?;
    }
    let (pod, source) = line.trim().split_once(' ').ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((pod.to_owned(), source.parse().map_err(io::Error::other)?))
}

/// A Service proxy replaces the source with its node's address, or with one of that node's pod range.
fn carrier(source: Ipv4Addr) -> Option<Node> {
    let is_own =
        |node: &Node| source == address(node) || source.octets()[..3] == [10, 244, address(node).octets()[3]];
    NODE_NAMES.iter().copied().find(is_own)
}
