//! Drives a TCP connection through the tunnel, and presents it as a byte stream.

use std::io;
use std::time::Duration;

use sluice_abi::signal;
use sluice_tunnel::{Reply, Session};
use smoltcp::socket::tcp::State;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::connection::Connection;
use super::resend::Resend;

/// The time that the backend gets to finish a graceful close before the connection is reset.
const LINGER: Duration = Duration::from_millis(500);
/// Bytes that move between the stream and the connection at once.
const CHUNK_BYTES: usize = 2048;

/// Connects to the session's VIP. Dropping the stream closes the connection, and it ends shortly after `deadline` in any case.
pub(super) async fn connect(session: Session, deadline: Instant) -> io::Result<DuplexStream> {
    let connection = Connection::open(session.local(), session.tunnel().vip, session.tunnel().mtu())?;
    let mut driver = Driver { session, connection };
    driver.handshake().await?;
    let (driver_end, caller_end) = tokio::io::duplex(CHUNK_BYTES);
    tokio::spawn(async move {
        _ = timeout_at(deadline + LINGER, driver.relay(driver_end)).await;
        _ = timeout_at(Instant::now() + LINGER, driver.close()).await;
        if driver.connection.socket().is_open() {
            driver.connection.socket().abort();
            _ = driver.flush();
        }
    });
    Ok(caller_end)
}

struct Driver {
    session: Session,
    connection: Connection,
}

impl Driver {
    async fn handshake(&mut self) -> io::Result<()> {
        let syn = self.connection.poll();
        let mut resend = Resend::new();
        loop {
            self.send(&syn)?;
            let next = resend.next();
            while timeout_at(next, self.wait()).await.is_ok() {
                self.flush()?;
                match self.connection.socket().state() {
                    State::SynSent | State::SynReceived => {}
                    State::Closed => return Err(io::ErrorKind::ConnectionRefused.into()),
                    _ => return Ok(()),
                }
            }
        }
    }

    /// Copies bytes in both directions until either side has closed.
    async fn relay(&mut self, stream: DuplexStream) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut to_backend = vec![0; CHUNK_BYTES];
        let mut from_backend = vec![0; CHUNK_BYTES];
        loop {
            self.flush()?;
            let socket = self.connection.socket();
            if !socket.may_recv() {
                return Ok(());
            }
            let room = (socket.send_capacity() - socket.send_queue()).min(CHUNK_BYTES);
            let received = socket.peek_slice(&mut from_backend).unwrap_or(0);
            tokio::select! {
                () = self.wait() => {}
                read = reader.read(&mut to_backend[..room]), if room > 0 => match read? {
                    0 => return Ok(()),
                    length => {
                        _ = self.connection.socket().send_slice(&to_backend[..length]);
                    }
                },
                written = writer.write(&from_backend[..received]), if received > 0 => {
                    // The bytes were only peeked at so far. This removes the written ones from the socket.
                    let written = written?;
                    _ = self.connection.socket().recv_slice(&mut from_backend[..written]);
                }
            }
        }
    }

    async fn close(&mut self) -> io::Result<()> {
        self.connection.socket().close();
        self.flush()?;
        while self.connection.socket().is_open() {
            self.wait().await;
            self.flush()?;
        }
        Ok(())
    }

    /// Waits until a packet has been processed or a retransmission is due.
    async fn wait(&mut self) {
        let delay = self.connection.poll_delay();
        tokio::select! {
            reply = self.session.receive() => {
                if let Reply::FromVip(packet) = reply {
                    self.connection.receive(packet);
                }
            }
            () = sleep_until(Instant::now() + delay.unwrap_or_default()), if delay.is_some() => {}
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let packets = self.connection.poll();
        self.send(&packets)
    }

    fn send(&self, packets: &[Vec<u8>]) -> io::Result<()> {
        packets.iter().try_for_each(|packet| self.session.send(packet, signal::NONE))
    }
}
