//! A packet socket on the tokio runtime.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use sluice_datapath::PacketSocket;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Holds the largest IP packet and the headers before it.
pub(crate) const FRAME_BUFFER: usize = (1 << 16) + 256;
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);
const MAC_ADDRESSES_BYTES: usize = 12;
/// The error for a frame that the driver dropped.
const ENOBUFS: i32 = 105;

pub(crate) struct Socket {
    socket: AsyncFd<PacketSocket>,
    last: Mutex<LastFrame>,
}

#[derive(Default)]
struct LastFrame {
    ifindex: u32,
    bytes: Vec<u8>,
}

impl Socket {
    #[expect(
        deprecated,
        reason = "the replacement is unsafe; `PacketSocket` owns its descriptor, so this is sound"
    )]
    pub fn open(ether_type: u16) -> io::Result<Socket> {
        let socket = AsyncFd::with_interest(PacketSocket::before_tc(ether_type, &[])?, Interest::READABLE)?;
        Ok(Socket { socket, last: Mutex::default() })
    }

    /// Never waits. A full queue loses the frame without an error, as a congested link would.
    pub fn send(&self, ifindex: u32, frame: &[u8]) -> io::Result<()> {
        match self.socket.get_ref().send(ifindex, frame) {
            Err(error)
                if error.kind() == io::ErrorKind::WouldBlock || error.raw_os_error() == Some(ENOBUFS) =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Waits for the next frame, and retries after errors.
    pub async fn receive<'a>(&self, buffer: &'a mut [u8]) -> &'a [u8] {
        loop {
            // A flood must not starve the other tasks.
            tokio::task::coop::consume_budget().await;
            match self.socket.async_io(Interest::READABLE, |socket| socket.receive(buffer)).await {
                Ok(received) => {
                    let length = received.length.min(buffer.len());
                    let is_copy = self.note_frame(received.ifindex, &buffer[..length]);
                    if !is_copy {
                        return &buffer[..length];
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read from a packet socket");
                    tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }
    }

    /// Remembers a new frame. Returns true for a copy of the last frame, which a VLAN, bond or bridge device above its
    /// interface receives too.
    fn note_frame(&self, ifindex: u32, frame: &[u8]) -> bool {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_copy = last.ifindex != ifindex && last.bytes == frame;
        if !is_copy {
            last.ifindex = ifindex;
            frame.clone_into(&mut last.bytes);
        }
        is_copy
    }
}

/// Returns the bytes after the Ethernet header and any VLAN tags, if the frame has this EtherType.
pub(crate) fn payload(frame: &[u8], ether_type: u16) -> Option<&[u8]> {
    let mut rest = frame.get(MAC_ADDRESSES_BYTES..)?;
    // Skip 802.1Q and 802.1ad tags.
    while let [0x81, 0x00, _, _, inner @ ..] | [0x88, 0xa8, _, _, inner @ ..] = rest {
        rest = inner;
    }
    rest.strip_prefix(&ether_type.to_be_bytes())
}
