//! Checks that the flow table has the remote ends of the packets that really leave an interface.
//!
//! A packet socket sees packets after all egress programs. It costs a clone of each one, so it is open only for a moment each second.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use sluice_plan::protocol::{TCP, UDP};

use super::table::{FlowTable, RemoteEnd};
use crate::packet_socket::PacketSocket;

/// A new recorder needs more than a second to add the remote ends of busy flows.
const START_DELAY: Duration = Duration::from_millis(1_500);
const PAUSE_BETWEEN_ROUNDS: Duration = Duration::from_millis(900);
/// A round ends after this time, or after [`MAX_ROUND_PACKETS`].
const MAX_ROUND_TIME: Duration = Duration::from_millis(100);
const MAX_ROUND_PACKETS: u32 = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A round fails if the table lacks at least one packet in this many. A flood can evict a few entries.
const TOLERANCE: u32 = 8;
/// Two failed rounds within this time are a failure, which lasts for the same time.
const FAILURE_WINDOW: Duration = Duration::from_mins(10);
const ETHERNET_LENGTH: usize = 14;
const ETHER_TYPE_IPV4: u16 = 0x0800;
const ETHER_TYPE_IPV6: u16 = 0x86dd;
/// The first byte of an IPv4 header: version 4, and a length of five words.
const IPV4_WITHOUT_OPTIONS: u8 = 0x45;
const IPV4_PROTOCOL_OFFSET: usize = 9;
const IPV6_NEXT_HEADER_OFFSET: usize = 6;
const DESTINATION_PORT_OFFSET: usize = 2;
const TCP_FLAGS_OFFSET: usize = 13;
const RST: u8 = 0x04;

/// The audit of one interface. Its thread ends when this is dropped.
pub struct Audit(Arc<Mutex<Findings>>);

#[derive(Default)]
struct Findings {
    last_failed_round: Option<Instant>,
    previous_failed_round: Option<Instant>,
    error: Option<String>,
}

impl Audit {
    pub fn start(ifindex: u32, table: Arc<FlowTable>) -> Audit {
        let audit = Audit(Arc::default());
        let findings = Arc::downgrade(&audit.0);
        let spawned =
            thread::Builder::new().name("flow-audit".into()).spawn(move || run(ifindex, &table, &findings));
        if let Err(error) = spawned {
            audit.0.lock().unwrap_or_else(PoisonError::into_inner).error =
                Some(format!("cannot start a thread: {error}"));
        }
        audit
    }

    pub fn failure(&self) -> Option<String> {
        let findings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // If the last but one failed round is within the window, two have failed there.
        if findings.previous_failed_round.is_some_and(|failed_at| failed_at.elapsed() < FAILURE_WINDOW) {
            return Some("another eBPF program at tc egress changes their remote address or port".to_owned());
        }
        findings.error.clone()
    }
}

fn run(ifindex: u32, table: &FlowTable, findings: &Weak<Mutex<Findings>>) {
    sleep(START_DELAY);
    while findings.strong_count() > 0 {
        let passed = round(ifindex, table);
        if let Some(findings) = findings.upgrade() {
            let mut findings = findings.lock().unwrap_or_else(PoisonError::into_inner);
            if matches!(passed, Ok(false)) {
                findings.previous_failed_round = findings.last_failed_round;
                findings.last_failed_round = Some(Instant::now());
            }
            findings.error = passed.err().map(|error| format!("cannot watch outgoing packets: {error}"));
        }
        sleep(PAUSE_BETWEEN_ROUNDS);
    }
}

/// Returns whether the table has the remote ends of enough outgoing packets.
fn round(ifindex: u32, table: &FlowTable) -> io::Result<bool> {
    let socket = PacketSocket::outgoing(ifindex)?;
    let begun = Instant::now();
    let mut frame = [0; 128];
    let mut seen = 0;
    let mut missing = 0;
    while begun.elapsed() < MAX_ROUND_TIME && seen < MAX_ROUND_PACKETS {
        // An interface that is down sends nothing.
        let Ok(received) = socket.receive(&mut frame) else {
            sleep(POLL_INTERVAL);
            continue;
        };
        if let Some(end) = RemoteEnd::of(&frame[..received.length.min(frame.len())]) {
            seen += 1;
            if !table.has_remote_end(&end)? {
                missing += 1;
            }
        }
    }
    Ok(missing == 0 || missing * TOLERANCE < seen)
}

impl RemoteEnd {
    /// Reads unfragmented TCP and UDP without IP options. It skips resets, which the table may leave out.
    fn of(frame: &[u8]) -> Option<RemoteEnd> {
        let (ether_type, packet) = frame.get(ETHERNET_LENGTH - 2..)?.split_first_chunk()?;
        let (address, protocol, transport) = match u16::from_be_bytes(*ether_type) {
            ETHER_TYPE_IPV4 => {
                let (header, transport) = packet.split_first_chunk::<20>()?;
                let has_options = header[0] != IPV4_WITHOUT_OPTIONS;
                // These bits are the flag More Fragments and the fragment offset.
                let is_fragment = header[6] & 0x3f != 0 || header[7] != 0;
                if has_options || is_fragment {
                    return None;
                }
                (u32::from_be_bytes(*header.last_chunk()?).into(), header[IPV4_PROTOCOL_OFFSET], transport)
            }
            ETHER_TYPE_IPV6 => {
                let (header, transport) = packet.split_first_chunk::<40>()?;
                (u128::from_be_bytes(*header.last_chunk()?), header[IPV6_NEXT_HEADER_OFFSET], transport)
            }
            _ => return None,
        };
        let is_recorded = protocol == UDP || (protocol == TCP && transport.get(TCP_FLAGS_OFFSET)? & RST == 0);
        if !is_recorded {
            return None;
        }
        let port = u16::from_be_bytes(*transport.get(DESTINATION_PORT_OFFSET..)?.first_chunk()?);
        Some(RemoteEnd { address, protocol, port })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_a_frame_with_a_whole_port_has_a_remote_end(rest in vec(any::<u8>(), 0..60), is_v6: bool) {
            let start: &[u8] = if is_v6 { &[0x86, 0xdd, 0x60, 0, 0, 0, 0, 0, UDP] } else { &[8, 0, 0x45, 0, 0, 0, 0, 0, 0, 0, 0, UDP] };
            let frame = [&[0; 12], start, &rest].concat();
            prop_assert_eq!(RemoteEnd::of(&frame).is_some(), frame.len() >= if is_v6 { 58 } else { 38 });
        }
    }
}
