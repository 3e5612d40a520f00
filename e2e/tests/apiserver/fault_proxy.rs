//! Proxy between the operator and the API server that can cut or stall connections, and close and reopen its port.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread;

use sluice_testkit::netns::Netns;

#[derive(Clone, Default)]
pub struct FaultProxy {
    is_closed: Arc<AtomicBool>,
    connections: Arc<Mutex<Vec<Connection>>>,
}

struct Connection {
    operator: TcpStream,
    is_silent: Arc<AtomicBool>,
}

impl FaultProxy {
    pub const ADDRESS: &str = "127.0.0.1:7443";

    /// Forwards [`FaultProxy::ADDRESS`] in the namespace to the API server's socket until the test ends.
    pub fn start(netns: &Netns, socket: PathBuf) -> FaultProxy {
        let wire = FaultProxy::default();
        let (own, (ready, bound)) = (wire.clone(), channel());
        netns.spawn(move || {
            let listener = TcpListener::bind(FaultProxy::ADDRESS).unwrap();
            ready.send(()).unwrap();
            listener.incoming().for_each(|operator| own.pass(operator.unwrap(), &socket));
        });
        bound.recv().unwrap();
        wire
    }

    /// Closes all open connections.
    pub fn cut(&self) {
        for connection in self.connections.lock().unwrap().drain(..) {
            _ = connection.operator.shutdown(Shutdown::Both);
        }
    }

    /// Stops forwarding on all open connections without closing them.
    pub fn stall(&self) {
        for connection in self.connections.lock().unwrap().iter() {
            connection.is_silent.store(true, Ordering::SeqCst);
        }
    }

    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.cut();
    }

    pub fn open(&self) {
        self.is_closed.store(false, Ordering::SeqCst);
    }

    fn pass(&self, operator: TcpStream, socket: &PathBuf) {
        if self.is_closed.load(Ordering::SeqCst) {
            return;
        }
        let Ok(server) = UnixStream::connect(socket) else { return };
        let is_silent = Arc::new(AtomicBool::new(false));
        let (up, down) = (is_silent.clone(), is_silent.clone());
        self.connections
            .lock()
            .unwrap()
            .push(Connection { operator: operator.try_clone().unwrap(), is_silent });
        let (from, to) = (operator.try_clone().unwrap(), server.try_clone().unwrap());
        let (ends, closes) = (server.try_clone().unwrap(), operator.try_clone().unwrap());
        thread::spawn(move || one_way(from, to, &up, || ends.shutdown(Shutdown::Both)));
        thread::spawn(move || one_way(server, operator, &down, || closes.shutdown(Shutdown::Both)));
    }
}

/// Copies data until one side closes, then calls `end` to close the other. A stalled connection is left open.
fn one_way(
    mut from: impl Read,
    mut to: impl Write,
    is_silent: &AtomicBool,
    end: impl FnOnce() -> std::io::Result<()>,
) {
    let mut buffer = [0; 8192];
    loop {
        let length = from.read(&mut buffer).unwrap_or(0);
        if is_silent.load(Ordering::SeqCst) {
            return;
        }
        if length == 0 || to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    _ = end();
}
