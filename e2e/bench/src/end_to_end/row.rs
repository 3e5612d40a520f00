//! One end-to-end case: its sender, its receiver and the point at which its frames are consumed.

use super::counters::Counts;
use super::observer::Observer;
use super::receiver::Receiver;
use super::sender::{Sender, Source};
use crate::cases::Label;

pub struct Row {
    pub label: Label,
    pub family: Family,
    pub verdict: Verdict,
    pub sender: Sender,
    pub receiver: Receiver,
    pub observer: Option<Observer>,
}

impl Row {
    /// Sends frames, and returns how many datagrams the receiver read.
    pub fn run(&self, frames: u32) -> anyhow::Result<u64> {
        self.sender.send(frames)?;
        let read = self.receiver.read(if self.family == Family::Passes { frames } else { 0 })?;
        self.observer.iter().try_for_each(Observer::read)?;
        Ok(read)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    Drops,
    /// The receiver sends a reply.
    Answers,
    /// The frames reach the UDP socket.
    Passes,
}

impl Family {
    /// Returns the runs in one sample, and the frames in one run. A UDP socket has to be read before it is full.
    pub fn shape(self, source: Source) -> (u32, u32) {
        match (self, source) {
            (Family::Drops, Source::LiveFrames) => (2, 50_000),
            (Family::Drops, Source::PacketSocket) | (Family::Answers, _) => (2, 2_000),
            (Family::Passes, _) => (8, 1_000),
        }
    }
}

/// The point in the receive path at which frames are consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    BeforeTheStack,
    InTheStack,
    AtTheListener,
    AtTheSocket,
}

impl Verdict {
    /// Returns the expected counters after `total` frames.
    pub fn counts(self, total: u64) -> Counts {
        let (received, delivered) = match self {
            Verdict::BeforeTheStack => (0, 0),
            Verdict::InTheStack => (total, 0),
            Verdict::AtTheListener | Verdict::AtTheSocket => (total, total),
        };
        Counts { device: total, received, delivered }
    }
}
