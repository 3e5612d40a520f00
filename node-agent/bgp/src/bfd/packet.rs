//! The BFD control packet (RFC 5880, section 4.1).

use std::time::Duration;

use bytes::{Buf, BufMut};

const VERSION: u8 = 1;
const LENGTH: u8 = 24;
/// The first byte holds the version and the diagnostic. The second holds the state and the flags.
const VERSION_SHIFT: u8 = 5;
const DIAGNOSTIC_MASK: u8 = 0x1f;
const STATE_SHIFT: u8 = 6;
const POLL: u8 = 0x20;
const FINAL: u8 = 0x10;
const AUTHENTICATED: u8 = 0x04;
const DEMAND: u8 = 0x02;
const MULTIPOINT: u8 = 0x01;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    AdminDown,
    Down,
    Init,
    Up,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    pub diagnostic: u8,
    pub state: State,
    pub is_poll: bool,
    pub is_final: bool,
    pub is_demand: bool,
    pub multiplier: u8,
    pub my_discriminator: u32,
    pub your_discriminator: u32,
    pub desired_tx: Duration,
    pub required_rx: Duration,
}

impl Packet {
    /// Returns `None` for a packet that section 6.8.6 says to discard.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[version_and_diagnostic, flags, multiplier, length], mut rest) = bytes.split_first_chunk()?;
        if version_and_diagnostic >> VERSION_SHIFT != VERSION
            || length < LENGTH
            || usize::from(length) > bytes.len()
        {
            return None;
        }
        let state = match flags >> STATE_SHIFT {
            0 => State::AdminDown,
            1 => State::Down,
            2 => State::Init,
            _ => State::Up,
        };
        let packet = Self {
            diagnostic: version_and_diagnostic & DIAGNOSTIC_MASK,
            state,
            is_poll: flags & POLL != 0,
            is_final: flags & FINAL != 0,
            is_demand: flags & DEMAND != 0,
            multiplier,
            my_discriminator: rest.get_u32(),
            your_discriminator: rest.get_u32(),
            desired_tx: Duration::from_micros(rest.get_u32().into()),
            required_rx: Duration::from_micros(rest.get_u32().into()),
        };

        let is_valid = flags & (AUTHENTICATED | MULTIPOINT) == 0
            && multiplier != 0
            && packet.my_discriminator != 0
            && (packet.your_discriminator != 0 || matches!(packet.state, State::AdminDown | State::Down));
        is_valid.then_some(packet)
    }

    pub fn encode(&self) -> Vec<u8> {
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        let flags = flag(self.is_poll, POLL) | flag(self.is_final, FINAL) | flag(self.is_demand, DEMAND);
        let mut bytes = vec![
            VERSION << VERSION_SHIFT | self.diagnostic,
            (self.state as u8) << STATE_SHIFT | flags,
            self.multiplier,
            LENGTH,
        ];
        bytes.put_u32(self.my_discriminator);
        bytes.put_u32(self.your_discriminator);
        // The last interval declines echo packets.
        for interval in [self.desired_tx, self.required_rx, Duration::ZERO] {
            bytes.put_u32(u32::try_from(interval.as_micros()).unwrap_or(u32::MAX));
        }
        bytes
    }
}
