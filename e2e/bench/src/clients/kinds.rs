//! The kinds of client, each with real sockets and its own addresses.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Serialize;
use sluice_e2e::protection::SERVER;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::echo::PORT;
use crate::median;

pub const NETWORK: &str = "198.18.0.0/15";
/// Of each kind. They come evenly over [`ARRIVALS`].
const CLIENTS: u32 = 200;
const ARRIVALS: Duration = Duration::from_secs(5);
/// A client gives up after this time.
const TIMEOUT: Duration = Duration::from_millis(3_500);
const REQUEST: &[u8; 32] = b"a request that the server echoes";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Kind {
    /// Its connection is older than the load.
    OldTcp,
    /// It has had a connection before the load, and opens another.
    ReturningTcp,
    NewTcp,
    /// Its answer to the challenge is filtered.
    NewTcpBehindFirewall,
    /// It keeps the socket on which it got one answer before the load.
    OldUdp,
    /// It got one answer before the load, and now has another port.
    ReturningUdp,
    /// It retries every second.
    NewUdp,
    /// It doubles its pause, as QUIC does.
    NewUdpWithBackoff,
    /// It retries every second from another port, as a resolver does.
    NewUdpFromOtherPorts,
}

#[derive(Debug, Serialize)]
pub struct Served {
    pub kind: Kind,
    pub share: f64,
    /// The median time until the answer, among the clients that got one.
    pub seconds: f64,
}

/// The socket that a client keeps.
enum Kept {
    Nothing,
    Stream(TcpStream),
    Socket(UdpSocket),
}

pub struct Population {
    clients: Vec<(Kind, u32, Kept)>,
    runtime: Runtime,
}

impl Kind {
    pub const ALL: [Kind; 9] = [
        Kind::OldTcp,
        Kind::ReturningTcp,
        Kind::NewTcp,
        Kind::NewTcpBehindFirewall,
        Kind::OldUdp,
        Kind::ReturningUdp,
        Kind::NewUdp,
        Kind::NewUdpWithBackoff,
        Kind::NewUdpFromOtherPorts,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Kind::OldTcp => "old TCP",
            Kind::ReturningTcp => "returning TCP",
            Kind::NewTcp => "new TCP",
            Kind::NewTcpBehindFirewall => "new TCP, RST filtered",
            Kind::OldUdp => "old UDP",
            Kind::ReturningUdp => "returning UDP",
            Kind::NewUdp => "new UDP",
            Kind::NewUdpWithBackoff => "new UDP, backoff",
            Kind::NewUdpFromOtherPorts => "new UDP, other ports",
        }
    }

    pub fn has(self, address: Ipv4Addr) -> bool {
        address.octets()[3] == self.address(0).octets()[3]
    }

    /// The clients of one kind are in different /24 networks.
    fn address(self, number: u32) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, number as u8, 1 + self as u8)
    }

    async fn prepare(self, number: u32) -> anyhow::Result<Kept> {
        let address = self.address(number);
        Ok(match self {
            Kind::OldTcp => Kept::Stream(ask_by_stream(connect(address).await?).await?),
            Kind::OldUdp => Kept::Socket(ask_by_datagram(bind(address).await?, self).await?),
            Kind::ReturningTcp => ask_by_stream(connect(address).await?).await.map(|_| Kept::Nothing)?,
            Kind::ReturningUdp => ask_by_datagram(bind(address).await?, self).await.map(|_| Kept::Nothing)?,
            _ => Kept::Nothing,
        })
    }

    async fn ask(self, number: u32, kept: Kept) -> anyhow::Result<()> {
        let address = self.address(number);
        match (kept, self) {
            (Kept::Stream(stream), _) => ask_by_stream(stream).await.map(drop),
            (Kept::Socket(socket), _) => ask_by_datagram(socket, self).await.map(drop),
            (_, Kind::ReturningTcp | Kind::NewTcp | Kind::NewTcpBehindFirewall) => {
                ask_by_stream(connect(address).await?).await.map(drop)
            }
            _ => ask_by_datagram(bind(address).await?, self).await.map(drop),
        }
    }
}

impl Population {
    /// Has the old and the returning clients make their first request. Call it in the clients' namespace.
    pub fn before_the_load() -> anyhow::Result<Population> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let prepare = async |kind: Kind, number| {
            sleep(arrival(kind, number) / 4).await;
            let kept = timeout(2 * TIMEOUT, kind.prepare(number))
                .await
                .context("a client fails without any load")??;
            anyhow::Ok((kind, number, kept))
        };
        let all =
            Kind::ALL.into_iter().flat_map(|kind| (0..CLIENTS).map(move |number| prepare(kind, number)));
        let clients = runtime.block_on(async { JoinSet::from_iter(all).join_all().await });
        Ok(Population { clients: clients.into_iter().collect::<Result<_, _>>()?, runtime })
    }

    /// Has every client make one request. Call it in the clients' namespace.
    pub fn during_the_load(self) -> anyhow::Result<Vec<Served>> {
        let ask = async |(kind, number, kept): (Kind, u32, Kept)| {
            sleep(arrival(kind, number)).await;
            let started = Instant::now();
            let is_served = matches!(timeout(TIMEOUT, kind.ask(number, kept)).await, Ok(Ok(())));
            (kind, is_served.then(|| started.elapsed().as_secs_f64()))
        };
        let results = self
            .runtime
            .block_on(async { JoinSet::from_iter(self.clients.into_iter().map(ask)).join_all().await });
        let served = |kind| {
            let times: Vec<f64> =
                results.iter().filter(|(other, _)| *other == kind).filter_map(|(_, time)| *time).collect();
            Served { kind, share: times.len() as f64 / f64::from(CLIENTS), seconds: median(times) }
        };
        Ok(Kind::ALL.map(served).into())
    }
}

fn arrival(kind: Kind, number: u32) -> Duration {
    let kinds = Kind::ALL.len() as u32;
    ARRIVALS * (number * kinds + kind as u32) / (CLIENTS * kinds)
}

async fn connect(address: Ipv4Addr) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((address, 0).into())?;
    socket.connect((SERVER, PORT).into()).await
}

async fn bind(address: Ipv4Addr) -> std::io::Result<UdpSocket> {
    UdpSocket::bind((address, 0)).await
}

async fn ask_by_stream(mut stream: TcpStream) -> anyhow::Result<TcpStream> {
    let mut answer = [0; REQUEST.len()];
    stream.write_all(REQUEST).await?;
    stream.read_exact(&mut answer).await?;
    ensure!(answer == *REQUEST, "a wrong answer");
    Ok(stream)
}

/// Retries until it gets the answer.
async fn ask_by_datagram(mut socket: UdpSocket, kind: Kind) -> anyhow::Result<UdpSocket> {
    let (mut pause, mut answer) = (Duration::from_secs(1), [0; REQUEST.len()]);
    loop {
        socket.send_to(REQUEST, (SERVER, PORT)).await?;
        if let Ok(received) = timeout(pause, socket.recv(&mut answer)).await {
            ensure!(answer[..received?] == *REQUEST, "a wrong answer");
            return Ok(socket);
        }
        match kind {
            Kind::NewUdpWithBackoff => pause *= 2,
            Kind::NewUdpFromOtherPorts => {
                socket = UdpSocket::bind(SocketAddr::new(socket.local_addr()?.ip(), 0)).await?
            }
            _ => {}
        }
    }
}
