//! An HTTP client on the nodes' LAN. It has no route to a VIP, so it depends on the agents' ARP replies.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use sluice_e2e::harness::cluster::{Cluster, output};
use sluice_testkit::delay_line::{DelayLine, Path};
use sluice_testkit::netns::{End, Netns, connect};
use socket2::{Domain, Socket, Type};

pub const CLIENT: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 100);
/// Allows for one lost SYN.
const TIMEOUT: Duration = Duration::from_millis(2500);
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

pub struct Client(pub Netns);

/// A UDP socket with the pod that has answered its first datagram.
pub struct Session {
    socket: UdpSocket,
    pub pod: String,
}

/// An open connection with the server's first response.
pub struct Connection {
    stream: BufReader<TcpStream>,
    pub pod: String,
    /// The client's address as the pod sees it.
    pub source: String,
}

impl Client {
    /// The veth pairs keep their default settings, with which XDP cannot transmit.
    pub fn join_lan(cluster: &Cluster) -> Client {
        Client::join_lan_with_delay(cluster, Duration::ZERO).0
    }

    /// Delays all frames of the client, unless `round_trip` is zero. Dropping the line disconnects the client.
    pub fn join_lan_with_delay(cluster: &Cluster, round_trip: Duration) -> (Client, Option<DelayLine>) {
        let (switch, netns) = (cluster.netns("cp"), Netns::create(cluster.netns("client").name()).unwrap());
        let address = format!("{CLIENT}/24");
        let port = End { netns: &switch, interface: "v-client", addresses: &[] };
        let host = End { netns: &netns, interface: "eth0", addresses: &[&address] };
        let line = if round_trip.is_zero() {
            connect(port, host).unwrap();
            None
        } else {
            Some(DelayLine::connect(port, host, Path::lossless(round_trip)).unwrap())
        };
        switch.ip(&["link", "set", "v-client", "master", "br0"]).unwrap();
        (Client(netns), line)
    }

    /// Makes the veth pairs behave like NICs. XDP does not complete offloaded checksums, and a veth receives `XDP_TX` frames only if
    /// it has GRO on.
    pub fn enable_tunnels(cluster: &Cluster, nodes: &[&str]) {
        let switch = cluster.netns("cp");
        for host in nodes.iter().copied().chain(["client"]) {
            output(cluster.netns(host).command("ethtool").args(["-K", "eth0", "tx", "off"])).unwrap();
            let port = format!("v-{host}");
            output(switch.command("ethtool").args(["-K", &port, "tx", "off", "gro", "on"])).unwrap();
        }
    }

    /// Opens connections, and sends one request on each.
    pub fn open(&self, vip: SocketAddr, count: usize) -> io::Result<Vec<Connection>> {
        self.0.spawn(move || (0..count).map(|_| Connection::open(vip)).collect()).join().unwrap()
    }

    /// Opens a connection from one of the client's addresses.
    pub fn open_from(&self, source: Ipv4Addr, vip: SocketAddr) -> io::Result<Connection> {
        self.0.spawn(move || Connection::open_from(source, vip)).join().unwrap()
    }

    /// Opens UDP sessions. Each sends one datagram, and does not repeat it.
    pub fn open_sessions(&self, server: SocketAddr, count: usize) -> io::Result<Vec<Session>> {
        self.0.spawn(move || (0..count).map(|_| Session::open(server)).collect()).join().unwrap()
    }

    /// Limits the source ports, and frees each as soon as its connection closes.
    pub fn reuse_ports(&self, count: u16) {
        let range = format!("net.ipv4.ip_local_port_range=20000 {}", 20000 + count - 1);
        output(self.0.command("sysctl").args(["-w", &range, "net.ipv4.tcp_max_tw_buckets=0"])).unwrap();
    }

    /// Sends requests on new connections for as long as `change` runs. Panics if one fails.
    pub fn requests_during(&self, vip: SocketAddr, what: &str, change: impl FnOnce()) {
        let (running, stopped) = mpsc::channel::<()>();
        let requests = self.0.spawn(move || {
            let mut results = Vec::new();
            while stopped.recv_timeout(REQUEST_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                results.push(Connection::open(vip).map(drop));
            }
            results
        });
        change();
        drop(running);
        let results = requests.join().unwrap();
        let errors: Vec<_> = results.iter().enumerate().filter(|(_, result)| result.is_err()).collect();
        assert!(
            !results.is_empty() && errors.is_empty(),
            "{what}: of {} requests, {errors:?}",
            results.len()
        );
    }
}

impl Session {
    fn open(server: SocketAddr) -> io::Result<Session> {
        let socket = UdpSocket::bind((CLIENT, 0))?;
        socket.connect(server)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut session = Session { socket, pod: String::new() };
        session.pod = session.request()?;
        Ok(session)
    }

    /// Returns the pod's name.
    pub fn request(&self) -> io::Result<String> {
        self.upload(5)
    }

    /// Like [`Self::request`], with a payload of this many bytes.
    pub fn upload(&self, bytes: usize) -> io::Result<String> {
        self.socket.send(&vec![b'x'; bytes])?;
        let mut answer = [0; 64];
        let length = self.socket.recv(&mut answer)?;
        Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
    }
}

impl Connection {
    fn open(vip: SocketAddr) -> io::Result<Connection> {
        Connection::open_from(Ipv4Addr::UNSPECIFIED, vip)
    }

    fn open_from(source: Ipv4Addr, vip: SocketAddr) -> io::Result<Connection> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        // An unbound socket may share its port with one for another destination. Cilium mixes the two up if they reach the same pod.
        socket.bind(&SocketAddr::from((source, 0)).into())?;
        socket.connect_timeout(&vip.into(), TIMEOUT)?;
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut connection =
            Connection { stream: BufReader::new(stream), pod: String::new(), source: String::new() };
        (connection.pod, connection.source) = connection.request()?;
        Ok(connection)
    }

    /// Returns the pod's name and the address that it sees.
    pub fn request(&mut self) -> io::Result<(String, String)> {
        self.upload(0)
    }

    /// Like [`Self::request`], with a header of this many bytes.
    pub fn upload(&mut self, bytes: usize) -> io::Result<(String, String)> {
        let request = format!("GET / HTTP/1.1\r\nHost: web{}\r\n\r\n", "b".repeat(bytes));
        self.stream.get_mut().write_all(request.as_bytes())?;
        // The status, one header, an empty line and the body.
        let lines = (&mut self.stream).lines().take(4).collect::<io::Result<Vec<_>>>()?;
        let (pod, source) =
            lines.get(3).and_then(|body| body.split_once(' ')).ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((pod.to_owned(), source.to_owned()))
    }
}
