//! Reads and writes messages on a TCP stream, so that neither direction blocks the other.

use std::time::Duration;

use bytes::BytesMut;
use rustbgpd_wire::{Message, NotificationMessage, encode_message};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::failure::Failure;
use crate::{socket, wire};

const READ_BYTES: usize = 16 << 10;
/// The time that a peer gets to read the last messages.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

pub enum Event {
    Received(Message),
    /// The kernel has accepted all queued messages.
    Flushed,
}

pub struct Connection {
    stream: TcpStream,
    input: BytesMut,
    output: BytesMut,
}

impl Connection {
    pub fn new(stream: TcpStream) -> Self {
        Self { stream, input: BytesMut::new(), output: BytesMut::new() }
    }

    pub fn queue(&mut self, message: &Message) {
        self.output
            .extend_from_slice(&encode_message(message).expect("messages are built within the limits"));
    }

    pub fn is_flushed(&self) -> bool {
        self.output.is_empty()
    }

    pub fn acknowledged_bytes(&self) -> Option<u64> {
        socket::acknowledged_bytes(&self.stream)
    }

    /// Reads and writes until a message has arrived or the queue is flushed. Cancel safe.
    pub async fn next_event(&mut self) -> Result<Event, Failure> {
        // One read can hold hundreds of messages. Counting each keeps a full table from delaying other tasks.
        tokio::task::coop::consume_budget().await;
        loop {
            if let Some(message) = wire::take_message(&mut self.input).map_err(Failure::Malformed)? {
                return Ok(Event::Received(message));
            }
            self.input.reserve(READ_BYTES);
            let (mut reader, mut writer) = self.stream.split();
            tokio::select! {
                biased;
                written = writer.write_buf(&mut self.output), if !self.output.is_empty() => {
                    // Reading reports a broken connection too, but first delivers the NOTIFICATION that explains it.
                    if written.is_err() || self.output.is_empty() {
                        self.output = BytesMut::new();
                        return Ok(Event::Flushed);
                    }
                }
                read = reader.read_buf(&mut self.input) => if !matches!(read, Ok(1..)) {
                    return Err(Failure::Closed);
                },
            }
        }
    }

    pub async fn receive(&mut self) -> Result<Message, Failure> {
        loop {
            if let Event::Received(message) = self.next_event().await? {
                return Ok(message);
            }
        }
    }

    pub async fn close(mut self, notification: Option<NotificationMessage>) {
        let Some(notification) = notification else { return };
        self.queue(&Message::Notification(notification));
        let deliver = async {
            self.stream.write_all(&self.output).await?;
            self.stream.shutdown().await?;
            // Closing a socket with unread input resets the connection and discards unsent output.
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        _ = tokio::time::timeout(CLOSE_TIMEOUT, deliver).await;
    }
}
