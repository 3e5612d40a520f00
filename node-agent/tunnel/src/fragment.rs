//! IPv4 fragmentation (RFC 791).

use etherparse::Ipv4HeaderSlice;
use etherparse::checksum::Sum16BitWords;

const FIXED_HEADER_BYTES: usize = 20;
/// Positions in the header.
const TOTAL_LENGTH_FIELD: std::ops::Range<usize> = 2..4;
const FRAGMENT_FIELD: std::ops::Range<usize> = 6..8;
const CHECKSUM_FIELD: std::ops::Range<usize> = 10..12;
/// The version in the first byte. The other four bits are the length of the header in words.
const VERSION_4: u8 = 0x40;
const WORD_BYTES: usize = 4;
const MORE_FRAGMENTS: u16 = 0x2000;
/// Fragment offsets count units of this many bytes.
const UNIT: usize = 8;
const END_OF_OPTIONS: u8 = 0;
const NO_OPERATION: u8 = 1;
/// The bit of an option's type that puts the option into every fragment.
const COPIED: u8 = 0x80;

/// Splits an IPv4 packet, which may itself be a fragment, into packets of at most `mtu` bytes.
///
/// Returns `None` if the packet is malformed, forbids fragmentation, or has a header that leaves no room for data.
pub fn fragment(packet: &[u8], mtu: usize) -> Option<Vec<Vec<u8>>> {
    let parsed = Ipv4HeaderSlice::from_slice(packet).ok()?;
    let packet = packet.get(..parsed.total_len().into())?;
    let (mut header, mut rest) = packet.split_at_checked(parsed.slice().len())?;
    if packet.len() <= mtu {
        return Some(vec![packet.to_vec()]);
    }
    let mut offset = usize::from(parsed.fragments_offset().value()) * UNIT;
    if parsed.dont_fragment() || offset + packet.len() > u16::MAX.into() || mtu < header.len() + UNIT {
        return None;
    }

    let later_header = with_copied_options(header)?;
    let mut fragments = Vec::new();
    while !rest.is_empty() {
        let room = mtu - header.len();
        let length = if rest.len() <= room { rest.len() } else { room / UNIT * UNIT };
        let (data, remainder) = rest.split_at(length);
        let more = if parsed.more_fragments() || !remainder.is_empty() { MORE_FRAGMENTS } else { 0 };

        let mut fragment = [header, data].concat();
        fragment[TOTAL_LENGTH_FIELD].copy_from_slice(&((header.len() + data.len()) as u16).to_be_bytes());
        fragment[FRAGMENT_FIELD].copy_from_slice(&(more | (offset / UNIT) as u16).to_be_bytes());
        set_checksum(&mut fragment[..header.len()]);
        fragments.push(fragment);

        header = &later_header;
        rest = remainder;
        offset += data.len();
    }
    Some(fragments)
}

/// Returns the header for all fragments but the first, or `None` if an option is malformed.
fn with_copied_options(header: &[u8]) -> Option<Vec<u8>> {
    let (fixed, mut options) = header.split_at(FIXED_HEADER_BYTES);
    let mut copy = fixed.to_vec();
    loop {
        let length = match *options {
            [] | [END_OF_OPTIONS, ..] => break,
            [NO_OPERATION, ..] => 1,
            [_, length @ 2..=u8::MAX, ..] => length.into(),
            _ => return None,
        };
        let (option, rest) = options.split_at_checked(length)?;
        if option[0] & COPIED != 0 {
            copy.extend(option);
        }
        options = rest;
    }
    copy.resize(copy.len().next_multiple_of(WORD_BYTES), END_OF_OPTIONS);
    copy[0] = VERSION_4 | (copy.len() / WORD_BYTES) as u8;
    Some(copy)
}

/// Recomputes the checksum of a complete IPv4 header.
pub(crate) fn set_checksum(header: &mut [u8]) {
    header[CHECKSUM_FIELD].fill(0);
    let checksum = Sum16BitWords::new().add_slice(header).ones_complement();
    header[CHECKSUM_FIELD].copy_from_slice(&checksum.to_ne_bytes());
}

#[cfg(test)]
pub(crate) mod tests {
    use etherparse::{IpNumber, Ipv4Header};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    pub fn seeded() -> ProptestConfig {
        ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
    }

    pub fn packet(options: &[u8], data: usize) -> Vec<u8> {
        let mut header =
            Ipv4Header::new(0, 9, IpNumber::UDP, [192, 0, 2, 1], [192, 0, 2, 2]).expect("a header");
        header.options = options.try_into().expect("whole words");
        header.dont_fragment = false;
        header.identification = 77;
        header.set_payload_len(data).expect("a valid size");
        header.header_checksum = header.calc_header_checksum();
        header.to_bytes().into_iter().chain((0..data).map(|position| (position % 251) as u8)).collect()
    }

    #[test]
    fn only_copied_options_reach_later_fragments() {
        let record_route = [7, 3, 4];
        let security = [0x82, 3, 9];
        let options = [&record_route[..], &[NO_OPERATION], &security, &[END_OF_OPTIONS]].concat();
        let fragments = fragment(&packet(&options, 100), 100).expect("fragments");
        let headers: Vec<_> =
            fragments.iter().map(|piece| Ipv4HeaderSlice::from_slice(piece).expect("a header")).collect();
        assert_eq!(headers[0].options(), options);
        assert_eq!(headers[1].options(), [0x82, 3, 9, END_OF_OPTIONS]);
    }

    #[test]
    fn packets_that_cannot_be_fragmented_are_rejected() {
        let with_flags = |flags: [u8; 2]| [&packet(&[], 200)[..6], &flags, &packet(&[], 200)[8..]].concat();
        assert_eq!(fragment(&with_flags([0x40, 0]), 100), None, "don't fragment");
        assert_eq!(fragment(&with_flags([0x1f, 0xff]), 100), None, "ends beyond 64 KiB");
        assert_eq!(fragment(&packet(&[7, 0, 0, 0], 200), 100), None, "an option without a length");
        assert_eq!(fragment(&packet(&[], 200)[..150], 100), None, "truncated");
        assert_eq!(fragment(&packet(&[], 200), 27), None, "no room for data");
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn fragments_of_fragments_reassemble(size in 1..4000usize, first in 68..1500usize, second in 68..1500usize) {
            let original = packet(&[0x94, 4, 0, 0], size);
            let mut data = Vec::<u8>::new();
            for outer in fragment(&original, first).expect("fragments") {
                for inner in fragment(&outer, second).expect("fragments") {
                    let (header, payload) = Ipv4Header::from_slice(&inner).expect("a header");
                    prop_assert!(inner.len() <= first.min(second));
                    prop_assert_eq!((usize::from(header.total_len), header.identification), (inner.len(), 77));
                    prop_assert_eq!(header.header_checksum, header.calc_header_checksum());
                    prop_assert_eq!(usize::from(header.fragment_offset.value()) * UNIT, data.len());
                    data.extend(payload);
                    prop_assert_eq!(header.more_fragments, data.len() < size);
                }
            }
            prop_assert_eq!(&data[..], &original[24..]);
        }

        #[test]
        fn damaged_headers_never_panic(damage in vec((0..32usize, any::<u8>()), 0..8), mtu in 0..200usize) {
            let mut packet = packet(&[NO_OPERATION; 12], 150);
            damage.into_iter().for_each(|(position, byte)| packet[position] = byte);
            prop_assert!(fragment(&packet, mtu).into_iter().flatten().all(|piece| piece.len() <= mtu));
        }
    }
}
