//! The state machine and timers of a BFD session (RFC 5880, section 6.8), without I/O.
//!
//! Beyond the RFC, a new session listens before it sends. If the router still has the previous process's session up, the new
//! one adopts its discriminator and continues it. Starting in the Down state would make the router withdraw the routes.
//!
//! Also beyond the RFC, the first packet after the detection time still has the router's discriminator. FRR ignores a packet
//! without it while its own session is up, and would notice a one-way link only after a second detection time.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::{Duration, Instant};

use super::packet::{Packet, State};
use crate::Bfd;

/// The shortest transmit interval of a session that is not up.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const MIN_INTERVAL: Duration = Duration::from_millis(10);
const MAX_INTERVAL: Duration = Duration::from_micros(u32::MAX as u64);
/// The share of the interval between two packets. RFC 5880, section 6.8.7, allows this range with any multiplier.
const JITTER: Range<f64> = 0.75..0.9;

const NO_DIAGNOSTIC: u8 = 0;
const DETECTION_TIME_EXPIRED: u8 = 1;
const NEIGHBOUR_SIGNALLED_DOWN: u8 = 3;
const ADMINISTRATIVELY_DOWN: u8 = 7;

pub struct Machine {
    timers: Bfd,
    state: State,
    diagnostic: u8,
    discriminator: u32,
    /// The interval that outgoing packets advertise.
    interval: Duration,
    /// During a poll sequence, the interval that the peer may still assume.
    previous_interval: Option<Duration>,
    /// The peer's last packet and its arrival time, until the detection time expires.
    remote: Option<(Packet, Instant)>,
    started: Instant,
    last_sent: Option<Instant>,
    /// The share of the interval after which the next packet is due.
    jitter: f64,
    owes_final: bool,
    has_new_state: bool,
    has_failed: bool,
}

impl Machine {
    pub fn new(timers: Bfd, now: Instant) -> Self {
        let timers = clamp(timers);
        Self {
            timers,
            state: State::Down,
            diagnostic: NO_DIAGNOSTIC,
            discriminator: rand::random_range(1..=u32::MAX),
            interval: timers.interval,
            previous_interval: None,
            remote: None,
            started: now,
            last_sent: None,
            jitter: 1.0,
            owes_final: false,
            has_new_state: false,
            has_failed: false,
        }
    }

    pub fn set_timers(&mut self, timers: Bfd) {
        self.timers = clamp(timers);
    }

    pub fn is_up(&self) -> bool {
        self.state == State::Up
    }

    /// Returns true once after a session that was up has failed. A peer that disables BFD is no failure.
    pub fn take_failure(&mut self) -> bool {
        std::mem::take(&mut self.has_failed)
    }

    pub fn receive(&mut self, packet: &Packet, now: Instant) {
        let continues_previous_session = self.last_sent.is_none() && packet.state == State::Up;
        if continues_previous_session {
            self.discriminator = packet.your_discriminator;
            self.state = State::Init;
        }
        // A peer sends 0 until it has learned this session's discriminator.
        let is_for_this_session = [0, self.discriminator].contains(&packet.your_discriminator);
        if !is_for_this_session {
            return;
        }

        self.remote = Some((*packet, now));
        if packet.is_poll {
            self.owes_final = true;
        }
        if packet.is_final {
            self.previous_interval = None;
        }

        match (self.state, packet.state) {
            (State::Down, State::Down) => self.enter(State::Init, self.diagnostic),
            (State::Down, State::Init) | (State::Init, State::Init | State::Up) => {
                self.enter(State::Up, NO_DIAGNOSTIC)
            }
            (State::Init | State::Up, State::AdminDown) | (State::Up, State::Down) => {
                if packet.state == State::Down {
                    self.has_failed = true;
                }
                self.enter(State::Down, NEIGHBOUR_SIGNALLED_DOWN);
            }
            _ => {}
        }
    }

    /// Runs the timers, and returns the next packet that is due.
    pub fn advance(&mut self, now: Instant) -> Option<Packet> {
        if self.expiry().is_some_and(|expiry| expiry <= now) {
            let was_up = self.is_up();
            if self.state != State::Down {
                self.enter(State::Down, DETECTION_TIME_EXPIRED);
            }
            // This packet still has the router's discriminator.
            let down_packet = self.packet();
            self.remote = None;
            if was_up {
                self.has_failed = true;
                return Some(down_packet);
            }
        }

        if self.interval != self.timers.interval && self.previous_interval.is_none() {
            self.start_poll_if_up();
            self.interval = self.timers.interval;
        }

        if self.owes_final {
            self.owes_final = false;
            return Some(Packet { is_poll: false, is_final: true, ..self.packet() });
        }

        let is_due = self.has_new_state || self.next_transmission().is_some_and(|due| due <= now);
        if !is_due {
            return None;
        }
        self.has_new_state = false;
        self.last_sent = Some(now);
        self.jitter = rand::random_range(JITTER);
        Some(self.packet())
    }

    /// Returns the time at which [`Self::advance`] has work.
    pub fn deadline(&self) -> Instant {
        let deadlines = self.expiry().into_iter().chain(self.next_transmission());
        deadlines.min().expect("only a live peer suspends transmission")
    }

    /// Ends the session, and returns the packet that tells the peer.
    pub fn disable(&mut self) -> Packet {
        self.enter(State::AdminDown, ADMINISTRATIVELY_DOWN);
        self.packet()
    }

    /// Returns a packet that extends the peer's detection time to `time`, if the session is up.
    pub fn pause(&self, time: Duration) -> Option<Packet> {
        if !self.is_up() {
            return None;
        }
        let desired_tx = self.interval.max(time / self.timers.multiplier.into());
        Some(Packet { is_poll: true, desired_tx, ..self.packet() })
    }

    fn enter(&mut self, state: State, diagnostic: u8) {
        self.state = state;
        self.diagnostic = diagnostic;
        self.has_new_state = true;
        // Leaving the idle interval needs a poll sequence.
        self.start_poll_if_up();
    }

    /// Only a session that is up has a poll sequence.
    fn start_poll_if_up(&mut self) {
        self.previous_interval = if self.is_up() { Some(self.interval) } else { None };
    }

    fn desired_tx(&self) -> Duration {
        if self.is_up() { self.interval } else { self.interval.max(IDLE_INTERVAL) }
    }

    /// Returns the end of the detection time, at which a silent peer counts as down.
    fn expiry(&self) -> Option<Instant> {
        let (remote, received) = self.remote?;
        let required_rx = self.interval.max(self.previous_interval.unwrap_or_default());
        Some(received + required_rx.max(remote.desired_tx) * remote.multiplier.into())
    }

    fn next_transmission(&self) -> Option<Instant> {
        // A new session listens for two intervals before it sends.
        let Some(last_sent) = self.last_sent else { return Some(self.started + self.desired_tx() * 2) };
        let mut interval = self.desired_tx().min(self.previous_interval.unwrap_or(MAX_INTERVAL));
        if let Some((remote, _)) = self.remote {
            let is_on_demand = remote.is_demand && remote.state == State::Up && self.is_up();
            if remote.required_rx.is_zero() || (is_on_demand && self.previous_interval.is_none()) {
                return None;
            }
            interval = interval.max(remote.required_rx);
        }
        Some(last_sent + interval.mul_f64(self.jitter))
    }

    fn packet(&self) -> Packet {
        Packet {
            diagnostic: self.diagnostic,
            state: self.state,
            is_poll: self.previous_interval.is_some(),
            is_final: false,
            is_demand: false,
            multiplier: self.timers.multiplier,
            my_discriminator: self.discriminator,
            your_discriminator: self.remote.map_or(0, |(remote, _)| remote.my_discriminator),
            desired_tx: self.desired_tx(),
            required_rx: self.interval,
        }
    }
}

fn clamp(timers: Bfd) -> Bfd {
    Bfd { interval: timers.interval.clamp(MIN_INTERVAL, MAX_INTERVAL), multiplier: timers.multiplier.max(1) }
}
