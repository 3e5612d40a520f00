//! Entry points and valid example inputs for fuzzing the code that reads a peer's bytes.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use rustbgpd_wire::{Afi, Message, RouteRefreshMessage, Safi, encode_message};

use crate::bfd::machine::Machine;
use crate::bfd::packet::{Packet, State};
use crate::failure::Failure;
use crate::wire::{self, Cease, Family, open, update};
use crate::{Bfd, PeerConfig};

const TIMERS: Bfd = Bfd { interval: Duration::from_millis(300), multiplier: 3 };
const BFD_PACKET_BYTES: usize = 24;

/// Reads a stream of BGP messages, and returns true if all are well formed.
pub fn bgp_stream(bytes: &[u8]) -> bool {
    let config = example_config();
    let ours = open::offer(&config, config.router_id.into(), true);
    let mut input = BytesMut::from(bytes);
    loop {
        match wire::take_message(&mut input) {
            Ok(Some(Message::Open(theirs))) => {
                if let Err(failure) = open::negotiate(&config, &ours, &theirs) {
                    report(failure);
                }
            }
            Ok(Some(message)) => report(Failure::from_message(message)),
            Ok(None) => return input.is_empty(),
            Err(error) => {
                report(Failure::Malformed(error));
                return false;
            }
        }
    }
}

fn report(failure: Failure) {
    assert!(!failure.to_string().is_empty());
    if let Some(notification) = failure.notification() {
        encode_message(&Message::Notification(notification)).expect("the reply fits into a message");
    }
}

/// Feeds consecutive BFD packets to a session, and returns true if the first is valid.
pub fn bfd_packets(bytes: &[u8]) -> bool {
    let mut now = Instant::now();
    let mut machine = Machine::new(TIMERS, now);
    for packet in bytes.chunks(BFD_PACKET_BYTES).filter_map(Packet::decode) {
        machine.receive(&packet, now);
        while let Some(reply) = machine.advance(now) {
            assert_eq!(Packet::decode(&reply.encode()), Some(reply));
        }
        assert!(machine.deadline() > now, "the session would spin");
        now = machine.deadline();
    }
    Packet::decode(bytes).is_some()
}

pub fn bgp_examples() -> Vec<Vec<u8>> {
    let config = example_config();
    let messages = [
        Message::Open(open::offer(&config, config.address.ip(), true)),
        Message::Keepalive,
        Message::Update(update::end_of_rib(Family::Ipv6Unicast)),
        Message::RouteRefresh(RouteRefreshMessage::new(Afi::Ipv4, Safi::Unicast)),
        Message::Notification(Cease::Removed.notification()),
    ];
    with_concatenation(&messages.map(|message| encode_message(&message).expect("a valid message").to_vec()))
}

pub fn bfd_examples() -> Vec<Vec<u8>> {
    let base = Machine::new(TIMERS, Instant::now()).disable();
    let packet = |state| Packet { state, my_discriminator: 1, your_discriminator: 2, ..base }.encode();
    with_concatenation(&[State::Up, State::Down, State::Init, State::AdminDown].map(packet))
}

fn with_concatenation(examples: &[Vec<u8>]) -> Vec<Vec<u8>> {
    examples.iter().cloned().chain([examples.concat()]).collect()
}

pub(crate) fn example_config() -> PeerConfig {
    PeerConfig {
        address: ([192, 0, 2, 1], 179).into(),
        source: None,
        asn: 64512,
        local_asn: 64512,
        router_id: [192, 0, 2, 2].into(),
        password: None,
        multihop: false,
        hold_time: Duration::from_secs(9),
        graceful_restart: Some(Duration::from_secs(30)),
        bfd: None,
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn read_mutations(examples: Vec<Vec<u8>>, read: fn(&[u8]) -> bool) {
        let mut random = StdRng::seed_from_u64(1);
        for example in examples {
            assert!(read(&example));
            for _ in 0..5_000 {
                let mut input = example.clone();
                for _ in 0..random.random_range(1..4) {
                    input[random.random_range(0..example.len())] =
                        random.random::<u8>() >> random.random_range(0..8);
                }
                input.truncate(random.random_range(0..example.len() * 8));
                read(&input);
            }
        }
    }

    #[test]
    fn mutated_input_causes_no_panic() {
        read_mutations(bgp_examples(), bgp_stream);
        read_mutations(bfd_examples(), bfd_packets);
    }
}
