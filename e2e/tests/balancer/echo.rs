//! A line protocol that shows which node has a connection, and that its data is intact.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::JoinHandle;
use std::time::Duration;

use sluice_testkit::netns::Netns;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

/// Answers each line with `NODE LINE`. Dropping it closes all its connections.
pub struct Server(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Server {
    pub fn start(netns: &Netns, address: SocketAddr, node: usize) -> Server {
        let listener = netns.spawn(move || {
            let socket =
                socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
            socket.set_reuse_address(true)?;
            socket.set_nonblocking(true)?;
            socket.bind(&address.into())?;
            socket.listen(256).map(|()| std::net::TcpListener::from(socket))
        });
        let (listener, (stop, stopped)) = (listener.join().unwrap().unwrap(), oneshot::channel());
        let thread = std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap().block_on(async {
                tokio::spawn(accept(tokio::net::TcpListener::from_std(listener).unwrap(), node));
                _ = stopped.await;
            });
        });
        Server(Some((stop, thread)))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            _ = thread.join();
        }
    }
}

async fn accept(listener: tokio::net::TcpListener, node: usize) {
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        tokio::spawn(async move {
            let (reader, mut writer) = stream.into_split();
            let mut lines = tokio::io::BufReader::with_capacity(256, reader).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                _ = writer.write_all(format!("{node} {line}\n").as_bytes()).await;
            }
        });
    }
}

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn open(to: SocketAddr, timeout: Duration) -> io::Result<Connection> {
        let stream = TcpStream::connect_timeout(&to, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(Connection(BufReader::with_capacity(256, stream)))
    }

    /// Returns the node that echoed the line.
    pub fn exchange(&mut self, line: &str) -> io::Result<usize> {
        self.0.get_mut().write_all(format!("{line}\n").as_bytes())?;
        let mut answer = String::new();
        self.0.read_line(&mut answer)?;
        let node = answer
            .trim_end()
            .split_once(' ')
            .filter(|(_, echoed)| *echoed == line)
            .and_then(|(node, _)| node.parse().ok());
        node.ok_or_else(|| io::Error::other(format!("{answer:?} does not echo {line:?}")))
    }
}
