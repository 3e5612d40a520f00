//! Sends the benchmark's frames: as live frames from a BPF program, or through a packet socket where the kernel forbids those.

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;

use anyhow::Context;
use pnet_datalink::DataLinkSender;
use serde::{Deserialize, Serialize};
use sluice_datapath::bench::{FrameAction, Generator};
use sluice_e2e::packets::typical::forged_syn;
use sluice_testkit::frame_sender;

use super::receiver::Receiver;

/// The interface index for frames that the generator discards.
pub const LOOPBACK: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    LiveFrames,
    PacketSocket,
}

impl Source {
    /// Chooses live frames if this kernel allows them.
    pub fn best(frame: &[u8]) -> anyhow::Result<Source> {
        match Generator::new(frame, FrameAction::Dropped)?.run(1, LOOPBACK) {
            Ok(()) => Ok(Source::LiveFrames),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(Source::PacketSocket),
            Err(error) => Err(error.into()),
        }
    }
}

pub enum Sender {
    Live {
        generator: Generator,
        egress: u32,
    },
    Socket {
        socket: RefCell<Box<dyn DataLinkSender>>,
        frame: Vec<u8>,
    },
    /// Sends a SYN to `destination` from a new source each time.
    Forger {
        socket: RefCell<Box<dyn DataLinkSender>>,
        destination: ([u8; 4], u16),
        sent: Cell<u64>,
    },
}

impl Sender {
    pub fn new(source: Source, frame: Vec<u8>, receiver: &Receiver) -> anyhow::Result<Sender> {
        Ok(match source {
            Source::LiveFrames => Sender::Live {
                generator: Generator::new(&frame, FrameAction::Sent)?,
                egress: receiver.egress,
            },
            Source::PacketSocket => {
                Sender::Socket { socket: frame_sender::open(&receiver.cable)?.into(), frame }
            }
        })
    }

    pub fn forger(destination: ([u8; 4], u16), receiver: &Receiver) -> anyhow::Result<Sender> {
        Ok(Sender::Forger {
            socket: frame_sender::open(&receiver.cable)?.into(),
            destination,
            sent: Cell::new(0),
        })
    }

    pub fn send(&self, frames: u32) -> anyhow::Result<()> {
        match self {
            Sender::Live { generator, egress } => Ok(generator.run(frames, *egress)?),
            Sender::Socket { socket, frame } => (0..frames).try_for_each(|_| send(socket, frame)),
            Sender::Forger { socket, destination, sent } => (0..frames)
                .try_for_each(|_| send(socket, &forged_syn(sent.replace(sent.get() + 1), *destination))),
        }
    }
}

fn send(socket: &RefCell<Box<dyn DataLinkSender>>, frame: &[u8]) -> anyhow::Result<()> {
    Ok(socket.borrow_mut().send_to(frame, None).context("the veth cannot send")??)
}
