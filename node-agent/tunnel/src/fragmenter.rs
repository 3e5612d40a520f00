//! Fragments the IPv4 packets that the program found too large for the tunnel, and sends them to their backend.

use std::io;

use etherparse::Ipv4HeaderSlice;
use sluice_abi::{Diverted, FRAGMENT_ETHER_TYPE, signal};
use sluice_balance::checks::inner_mtu;

use crate::fragment::set_checksum;
use crate::socket::{FRAME_BUFFER, Socket, payload};
use crate::{encapsulate, fragment};

/// Position of the TTL in an IPv4 header.
const TTL_OFFSET: usize = 8;

pub struct Fragmenter {
    socket: Socket,
    cookie: u64,
}

impl Fragmenter {
    /// Opens the socket, which needs `CAP_NET_RAW`. Frames without the data plane's `cookie` are ignored.
    pub fn open(cookie: u64) -> io::Result<Fragmenter> {
        Ok(Fragmenter { socket: Socket::open(FRAGMENT_ETHER_TYPE)?, cookie })
    }

    /// Runs forever. An invalid frame or a send error loses only that packet.
    pub async fn run(self) -> ! {
        let mut buffer = vec![0; FRAME_BUFFER];
        loop {
            let frame = self.socket.receive(&mut buffer).await;
            let Some((ifindex, frames)) = forward(frame, self.cookie) else { continue };
            if let Err(error) = frames.iter().try_for_each(|frame| self.socket.send(ifindex, frame)) {
                tracing::debug!(%error, ifindex, "cannot send a fragment");
            }
        }
    }
}

/// Returns the outgoing interface and the frames to send for a diverted frame.
fn forward(frame: &[u8], cookie: u64) -> Option<(u32, Vec<Vec<u8>>)> {
    let (header, packet) = payload(frame, FRAGMENT_ETHER_TYPE)?.split_at_checked(size_of::<Diverted>())?;
    let diverted: Diverted = bytemuck::pod_read_unaligned(header);
    if diverted.cookie != cookie {
        return None;
    }

    let header_length = Ipv4HeaderSlice::from_slice(packet).ok()?.slice().len();
    let mut packet = packet.to_vec();
    if !signal::is_answer(diverted.signal) {
        let has_expired = packet[TTL_OFFSET] <= 1;
        if has_expired {
            return None;
        }
        packet[TTL_OFFSET] -= 1;
        set_checksum(&mut packet[..header_length]);
    }

    let Diverted { target, entropy, signal, .. } = diverted;
    let fragments = fragment(&packet, inner_mtu(&target))?;
    let frames = fragments.iter().map(|fragment| encapsulate(fragment, &target, entropy, signal));
    Some((target.hop.ifindex, frames.collect::<Option<_>>()?))
}

#[cfg(test)]
mod tests {
    use etherparse::Ipv4Header;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use sluice_abi::{NextHop, Target, target};

    use super::*;
    use crate::fragment::tests::{packet, seeded};

    const COOKIE: u64 = 0x0123_4567_89ab_cdef;

    fn diverted(packet: &[u8]) -> Vec<u8> {
        let hop = NextHop { ifindex: 3, mtu: 1500, ..NextHop::default() };
        let target = Target { hop, flags: target::GUE, ..Target::default() };
        let header = Diverted { cookie: COOKIE, signal: signal::NONE, entropy: 5, target };
        [&[0; 12][..], &FRAGMENT_ETHER_TYPE.to_be_bytes(), bytemuck::bytes_of(&header), packet].concat()
    }

    #[test]
    fn a_full_size_packet_becomes_two_frames_with_a_lower_ttl() {
        let (ifindex, frames) = forward(&diverted(&packet(&[], 1480)), COOKIE).expect("frames");
        assert_eq!(ifindex, 3);
        assert_eq!(frames.iter().map(Vec::len).collect::<Vec<_>>(), [14 + 28 + 20 + 1448, 14 + 28 + 20 + 32]);
        for frame in frames {
            let (inner, _) = Ipv4Header::from_slice(&frame[14 + 28..]).expect("a header");
            assert_eq!((inner.time_to_live, inner.header_checksum), (8, inner.calc_header_checksum()));
        }
    }

    #[test]
    fn a_wrong_cookie_or_an_expired_ttl_sends_nothing() {
        let mut packet = packet(&[], 1480);
        assert_eq!(forward(&diverted(&packet), COOKIE + 1), None);
        packet[TTL_OFFSET] = 1;
        assert_eq!(forward(&diverted(&packet), COOKIE), None);
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn damaged_frames_never_panic(damage in vec((0..130usize, any::<u8>()), 0..12), cut in 0..3000usize) {
            let mut frame = diverted(&packet(&[], 1480));
            damage.into_iter().for_each(|(position, byte)| frame[position] = byte);
            frame.truncate(cut);
            forward(&frame, COOKIE);
        }
    }
}
