//! A node's record of its **strays**: the flows that it has in ring slots which it does not own.
//!
//! The program keeps one deadline for each group of VIPs and each protocol. Its pongs carry a bit for each deadline that has not passed.
//! Other nodes read those bits, so the groups are part of the protocol.

/// The number of groups, and of bits in a pong.
pub const GROUPS: usize = 64;
/// All times and lifetimes in this module are in ticks of 2^30 ns (1.07 s) of the monotonic clock.
pub const TIME_SHIFT: u32 = 30;
/// A TCP connection may be idle for this many ticks, which exceeds TCP's default keepalive interval.
pub const TCP_LIFETIME: u32 = 8_192;
/// A UDP session may be idle for this many ticks, which exceeds the 120 s after which conntrack forgets it.
pub const UDP_LIFETIME: u32 = 128;
/// The size of a ping's payload, which the pong fills with [`encode`].
pub const PAYLOAD: usize = 16;

pub type Deadlines = [u32; GROUPS];

/// Returns the group of a VIP's TCP or UDP ports. `vip` has the halves of the address in host order.
#[inline(always)]
pub const fn group([high, low]: [u64; 2], is_udp: bool) -> usize {
    // The XOR of both halves lets the prefix of an IPv6 address count too.
    let folded = high ^ low;
    // The shifts combine the last byte with the second last and the fifth last. Addresses that count up in one of these bytes
    // therefore spread over the groups.
    let pair = (folded ^ folded >> 8 ^ folded >> 32) as usize % (GROUPS / 2);
    // TCP has the even group of the pair, and UDP the odd one.
    pair * 2 + is_udp as usize
}

/// Returns a group's deadline after a packet of a stray. Both `now` and the result are in ticks.
#[inline(always)]
pub const fn deadline(now: u32, is_udp: bool) -> u32 {
    let lifetime = if is_udp { UDP_LIFETIME } else { TCP_LIFETIME };
    now + lifetime
}

/// Returns 1 if the deadline has not passed. It has no branch for the verifier to walk.
#[inline(always)]
pub const fn is_running(deadline: u32, now: u32) -> u64 {
    // This is the sign bit of the difference.
    (now as u64).wrapping_sub(deadline as u64) >> 63
}

/// Returns a bit for each group that has strays.
pub fn groups(deadlines: &Deadlines, now: u32) -> u64 {
    let bits = deadlines.iter().enumerate().map(|(group, deadline)| is_running(*deadline, now) << group);
    bits.sum()
}

/// Returns the words of a pong's payload in network byte order. The complement keeps the checksums valid.
#[inline(always)]
pub const fn encode(groups: u64) -> [u64; 2] {
    [groups.to_be(), !groups.to_be()]
}

/// Returns `None` if the payload is too short, or if its second word is not the complement of the first.
pub fn decode(payload: &[u8]) -> Option<u64> {
    let (groups, rest) = payload.split_first_chunk()?;
    let groups = u64::from_be_bytes(*groups);
    let complement = u64::from_be_bytes(*rest.first_chunk()?);
    (complement == !groups).then_some(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pong_carries_the_groups_whose_deadline_has_not_passed() {
        let mut deadlines = [0; GROUPS];
        deadlines[2] = deadline(100, false);
        deadlines[63] = deadline(100, true);
        assert_eq!([227, 228, 8_292].map(|now| groups(&deadlines, now)), [1 << 63 | 1 << 2, 1 << 2, 0]);
        for groups in [0, 1 << 63 | 1 << 2, u64::MAX] {
            assert_eq!(decode(encode(groups).map(u64::to_ne_bytes).as_flattened()), Some(groups));
        }
    }

    #[test]
    fn an_empty_or_short_payload_is_not_decoded() {
        for length in 0..=PAYLOAD {
            assert_eq!(decode(&[0; PAYLOAD][..length]), None);
        }
    }

    #[test]
    fn the_groups_never_change() {
        let vip = |host: u64| [0, 0xffff_c000_0200 | host];
        assert_eq!([group(vip(10), false), group(vip(10), true), group(vip(11), false)], [46, 47, 44]);
    }
}
