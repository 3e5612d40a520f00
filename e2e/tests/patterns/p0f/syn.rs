//! Builds SYNs that have a signature, and mutates them.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use sluice_policy::pattern::{P0fQuirk, P0fSignature, P0fTtl, P0fVersion, P0fWindow};

/// p0f 3.09b recognises `ack+` only if this bit of the number is set.
const VISIBLE_ACK: u32 = 1 << 24;

#[derive(Clone, Debug)]
pub struct Syn {
    pub is_ipv6: bool,
    traffic_class: u8,
    ttl: u8,
    id: u16,
    fragment_field: u16,
    ip_option_words: u8,
    flow_label: u32,
    sequence: u32,
    ack: u32,
    /// The 12 bits behind the data offset.
    flags: u16,
    /// Replaces the correct data offset.
    data_offset: Option<u16>,
    window: u16,
    urgent_pointer: u16,
    options: Vec<Vec<u8>>,
    payload_length: usize,
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).unwrap()
}

fn option(kind: u8, mss: u16, scale: u8) -> Vec<u8> {
    match kind {
        0 | 1 => vec![kind],
        2 => [[2, 4], mss.to_be_bytes()].concat(),
        3 => vec![3, 3, scale],
        4 => vec![4, 2],
        5 | 8 => vec![kind, 10, 0, 0, 0, 9, 0, 0, 0, 0],
        _ => vec![kind, 4, 1, 1],
    }
}

impl Syn {
    pub fn of(signature: &P0fSignature, rng: &mut StdRng) -> Syn {
        let has = |quirk| signature.quirks.contains(&quirk);
        let mss = signature.mss.unwrap_or_else(|| pick(rng, &[99, 100, 536, 1380, 1400, 1440, 1460]));
        let scale = signature.scale.unwrap_or_else(|| rng.random_range(0..=14));
        let (P0fTtl::Initial(ttl) | P0fTtl::AtMost(ttl)) = signature.ttl;
        let options = signature.layout.kinds.iter().map(|kind| option(*kind, mss, scale));
        let padding = signature.layout.padding.map(|bytes| vec![0; 1 + usize::from(bytes)]);
        Syn {
            is_ipv6: signature
                .version
                .map_or_else(|| rng.random_bool(0.3), |version| version == P0fVersion::V6),
            traffic_class: has(P0fQuirk::Ecn).into(),
            ttl: ttl.saturating_sub(pick(rng, &[0, 1, 12, 35])),
            id: u16::from(
                has(P0fQuirk::NonZeroId) || !(has(P0fQuirk::DontFragment) || has(P0fQuirk::ZeroId)),
            ),
            fragment_field: if has(P0fQuirk::DontFragment) { 0x4000 } else { 0 },
            ip_option_words: signature.ip_options_length / 4,
            flow_label: has(P0fQuirk::FlowLabel).into(),
            sequence: rng.random_range(1..=u32::MAX),
            ack: if has(P0fQuirk::NonZeroAck) { VISIBLE_ACK } else { 0 },
            flags: 0x002,
            data_offset: None,
            window: match signature.window {
                P0fWindow::Any => rng.random(),
                P0fWindow::Exactly(size) => size,
                P0fWindow::DivisibleBy(divisor) => divisor.wrapping_mul(rng.random_range(0..4)),
                P0fWindow::MssTimes(factor) => mss.wrapping_mul(factor),
                P0fWindow::MtuTimes(factor) => (mss + 40).wrapping_mul(factor),
            },
            urgent_pointer: has(P0fQuirk::UrgentPointer).into(),
            options: options.chain(padding).collect(),
            payload_length: (signature.has_payload == Some(true)).into(),
        }
    }

    /// Changes one field.
    pub fn mutate(&mut self, rng: &mut StdRng) {
        match rng.random_range(0..24) {
            0 => self.is_ipv6 ^= true,
            1 => self.traffic_class ^= 1 << rng.random_range(0..4),
            2 => self.ttl = self.ttl.wrapping_add_signed(pick(rng, &[-36, -1, 1, 64])),
            3 => self.id = pick(rng, &[0, 0, 0x100]),
            4 => self.fragment_field ^= pick(rng, &[0x8000, 0x4000, 0x4000, 0x2000, 0x0010]),
            5 => self.ip_option_words = rng.random_range(0..=10),
            6 => self.flow_label = pick(rng, &[0, 1, 0x8_0000]),
            7 => self.sequence = pick(rng, &[0, 0, 1, 1 << 31]),
            8 => self.ack = if self.ack == 0 { rng.random::<u32>() | VISIBLE_ACK } else { 0 },
            9 | 10 => self.flags ^= 1 << rng.random_range(0..10),
            11 => self.data_offset = Some(rng.random_range(0..16)),
            12 => self.window = self.window.wrapping_add_signed(pick(rng, &[-1, 1, 512])),
            13..=15 => self.window = self.window_divisor(rng).wrapping_mul(pick(rng, &[0, 2, 4, 4, 10, 20])),
            16 => self.urgent_pointer ^= pick(rng, &[1, 0x8000]),
            17 => self.payload_length = pick(rng, &[0, 1, 50]),
            _ => self.mutate_options(rng),
        }
    }

    fn window_divisor(&self, rng: &mut StdRng) -> u16 {
        let mss = self.options.iter().find_map(|option| match option[..] {
            [2, _, high, low] => Some(u16::from_be_bytes([high, low])),
            _ => None,
        });
        let ip_header = if self.is_ipv6 { 40 } else { 20 + 4 * i16::from(self.ip_option_words) };
        let headers = ip_header + 20 + self.option_bytes().len() as i16;
        let near_mss = mss.unwrap_or(0).wrapping_add_signed(pick(rng, &[0, -12, 40, 60, headers]));
        if rng.random() { near_mss } else { pick(rng, &[1428, 1440, 1448, 1460, 1500]) }
    }

    fn mutate_options(&mut self, rng: &mut StdRng) {
        let at = rng.random_range(0..=self.options.len());
        match (rng.random_range(0..10), self.options.get_mut(at)) {
            (0, Some(_)) => drop(self.options.remove(at)),
            (1, Some(_)) => self.options.swap(0, at),
            (2..=4, Some(option)) => {
                let byte = rng.random_range(0..option.len());
                option[byte] = pick(rng, &[0, 1, 2, 9, 14, 15, 35, 41]);
            }
            (5, Some(option)) => option.iter_mut().skip(2).for_each(|byte| *byte = 0),
            (6, _) => self.options.insert(at, vec![1; pick(rng, &[4, 19, 20, 24])]),
            (7, _) => self.options.push(vec![pick(rng, &[2, 3, 4, 5, 8, 30])]),
            _ => self.options.insert(at, option(pick(rng, &[0, 1, 2, 3, 4, 5, 8, 30, 254]), 1200, 15)),
        }
    }

    fn option_bytes(&self) -> Vec<u8> {
        let mut bytes = self.options.concat();
        bytes.resize(bytes.len().next_multiple_of(4).min(40), 0);
        bytes
    }

    /// Returns an Ethernet frame without checksums. `number` is the source port and the end of the source address.
    pub fn frame(&self, number: u16) -> Vec<u8> {
        let ([high, low], options) = (number.to_be_bytes(), self.option_bytes());
        let data_offset = self.data_offset.unwrap_or(5 + options.len() as u16 / 4);
        let tcp = [
            &[high, low, 0, 80][..],
            &self.sequence.to_be_bytes(),
            &self.ack.to_be_bytes(),
            &[data_offset << 12 | self.flags, self.window, 0, self.urgent_pointer]
                .map(u16::to_be_bytes)
                .concat(),
            &options,
            &vec![b'x'; self.payload_length],
        ]
        .concat();
        let (ether_type, ip) = if self.is_ipv6 {
            let first_word = 6 << 28 | u32::from(self.traffic_class) << 20 | self.flow_label;
            let addresses =
                [number, 1].map(|host| std::net::Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host).octets());
            let rest = [0, tcp.len() as u8, 6, self.ttl];
            ([0x86, 0xdd], [&first_word.to_be_bytes()[..], &rest, &addresses.concat()].concat())
        } else {
            let words = 5 + self.ip_option_words;
            let lengths = [4 * u16::from(words) + tcp.len() as u16, self.id, self.fragment_field];
            let header = [
                &[0x40 | words, self.traffic_class][..],
                &lengths.map(u16::to_be_bytes).concat(),
                &[self.ttl, 6, 0, 0, 198, 18, high, low, 192, 0, 2, 1],
                &vec![1; 4 * usize::from(self.ip_option_words)],
            ];
            ([0x08, 0x00], header.concat())
        };
        let mut frame = [&[2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2][..], &ether_type, &ip, &tcp].concat();
        frame.resize(frame.len().max(60), 0);
        frame
    }
}
