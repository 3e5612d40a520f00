//! Tests the server through its socket. The test with AF_XDP sockets needs root.

use std::io::{BufRead, BufReader, ErrorKind, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::net::xdp::{SocketAddrXdp, SocketAddrXdpFlags, XdpUmemReg, XdpUmemRegFlags};
use rustix::net::{AddressFamily, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketType, sockopt};
use serde_json::{Value, json};
use sluice_testkit::netns::enter_new;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::xsk::server::{MAX_CONNECTIONS, TIMEOUT};
use crate::xsk::{Request, serve};

const REQUEST: &[u8] = b"{\"name\": \"dns\", \"interface\": \"lo\", \"queue\": 0}\n";
const PATIENCE: Duration = Duration::from_secs(20);
/// A multiple of every page size.
const UMEM_BYTES: usize = 1 << 16;

/// A server that rejects the name `taken`. It starts on the stale file of an earlier server.
struct Server {
    runtime: Runtime,
    path: PathBuf,
    registered: Receiver<(Request, OwnedFd)>,
    _directory: TempDir,
}

impl Server {
    fn start() -> Server {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("xsk.sock");
        drop(UnixListener::bind(&path).unwrap());
        let (sender, registered) = channel();
        let register = move |request: Request, socket| match request.name.as_str() {
            "taken" => Err("the name is taken".to_owned()),
            _ => sender.send((request, socket)).map_err(|error| error.to_string()),
        };
        let (runtime, served) = (Runtime::new().unwrap(), path.clone());
        runtime.spawn(async move { serve(&served, register).await.unwrap() });
        let deadline = Instant::now() + PATIENCE;
        while UnixStream::connect(&path).is_err() {
            assert!(Instant::now() < deadline, "the server does not listen");
            std::thread::sleep(Duration::from_millis(5));
        }
        Server { runtime, path, registered, _directory: directory }
    }

    fn send(&self, message: &[u8], descriptors: &[BorrowedFd<'_>]) -> UnixStream {
        let stream = UnixStream::connect(&self.path).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(32))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(descriptors.is_empty() || control.push(SendAncillaryMessage::ScmRights(descriptors)));
        rustix::net::sendmsg(&stream, &[IoSlice::new(message)], &mut control, SendFlags::empty()).unwrap();
        stream
    }
}

fn answer(stream: &UnixStream) -> Value {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();
    serde_json::from_str(&line).unwrap()
}

#[track_caller]
fn assert_rejected(stream: &UnixStream, reason: &str) {
    let answer = answer(stream);
    assert!(answer["ok"] == false && answer["error"].as_str().unwrap().contains(reason), "{answer}");
}

#[test]
fn the_socket_is_private_and_a_second_server_does_not_take_it() {
    let server = Server::start();
    assert_eq!(std::fs::metadata(&server.path).unwrap().permissions().mode() & 0o777, 0o600);
    let second = server.runtime.block_on(serve(&server.path, |_, _| Ok(())));
    assert_eq!(second.unwrap_err().kind(), ErrorKind::AddrInUse);
    assert_rejected(&server.send(REQUEST, &[]), "no descriptor");
}

#[test]
fn a_bad_request_is_answered_and_its_descriptors_are_closed() {
    let server = Server::start();
    for (message, copies, reason) in [
        (REQUEST, 1, "not an AF_XDP socket"),
        (REQUEST, 2, "several descriptors"),
        (REQUEST, 32, "several descriptors"),
        (b"hello\n".as_slice(), 1, "invalid request"),
        ([b' '; 2000].as_slice(), 1, "at most 1024 bytes"),
    ] {
        let (mut kept, sent) = UnixStream::pair().unwrap();
        assert_rejected(&server.send(message, &vec![sent.as_fd(); copies]), reason);
        drop(sent);
        kept.set_read_timeout(Some(PATIENCE)).unwrap();
        assert_eq!(kept.read(&mut [0]).unwrap(), 0, "the end of the stream shows that no copy is open");
    }
    assert!(server.registered.try_recv().is_err());
}

#[test]
fn stalled_clients_are_limited_and_time_out() {
    let server = Server::start();
    let start = Instant::now();
    let stalled: Vec<_> = (0..MAX_CONNECTIONS).map(|_| server.send(b"{", &[])).collect();
    assert_rejected(&server.send(REQUEST, &[]), "no descriptor");
    assert!(start.elapsed() >= TIMEOUT, "the last client waits for a free connection");
    for stream in &stalled {
        assert_rejected(stream, "end the request with a newline");
    }
}

#[test]
fn only_a_bound_af_xdp_socket_is_registered() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let server = Server::start();
    enter_new().unwrap();
    let memory = vec![0u8; 2 * UMEM_BYTES];
    let socket = rustix::net::socket(AddressFamily::XDP, SocketType::RAW, None).unwrap();
    let umem = XdpUmemReg {
        addr: memory.as_ptr().addr().next_multiple_of(UMEM_BYTES) as u64,
        len: UMEM_BYTES as u64,
        chunk_size: 2048,
        headroom: 0,
        flags: XdpUmemRegFlags::empty(),
        tx_metadata_len: 0,
    };
    sockopt::set_xdp_umem_reg(&socket, umem).unwrap();
    sockopt::set_xdp_umem_fill_ring_size(&socket, 8).unwrap();
    sockopt::set_xdp_umem_completion_ring_size(&socket, 8).unwrap();
    sockopt::set_xdp_rx_ring_size(&socket, 8).unwrap();
    assert_rejected(&server.send(REQUEST, &[socket.as_fd()]), "not bound");

    let loopback_queue = SocketAddrXdp::new(SocketAddrXdpFlags::empty(), 1, 0);
    rustix::net::bind(&socket, &loopback_queue).unwrap();
    let taken = b"{\"name\": \"taken\", \"interface\": \"lo\", \"queue\": 0}\n";
    assert_rejected(&server.send(taken, &[socket.as_fd()]), "the name is taken");

    // A request may arrive in pieces.
    let mut stream = server.send(&REQUEST[..9], &[socket.as_fd()]);
    stream.write_all(&REQUEST[9..]).unwrap();
    assert_eq!(answer(&stream), json!({"ok": true}));
    let (request, copy) = server.registered.try_recv().unwrap();
    assert_eq!(request, Request { name: "dns".into(), interface: "lo".into(), queue: 0 });
    assert_eq!(sockopt::socket_cookie(&copy), sockopt::socket_cookie(&socket));
    assert!(server.registered.try_recv().is_err());
}
