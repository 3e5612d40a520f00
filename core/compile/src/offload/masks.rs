//! Rewrites ranges and exceptions as masks and prefixes, which are all that a NIC's match table holds.
#![cfg_attr(test, expect(clippy::single_range_in_vec_init, reason = "a rule matches a list of ranges"))]

use std::ops::RangeInclusive;

use ipnet::IpNet;
use sluice_plan::flower::Masked;

/// Returns the fewest aligned blocks that cover the range exactly.
pub(crate) fn of_range(range: RangeInclusive<u16>) -> Vec<Masked<u16>> {
    let mut first = u32::from(*range.start());
    let end = u32::from(*range.end()) + 1;
    let mut blocks = Vec::new();
    while first < end {
        let size = 1u32 << first.trailing_zeros().min((end - first).ilog2());
        blocks.push(Masked { value: first as u16, mask: !(size - 1) as u16 });
        first += size;
    }
    blocks
}

/// Returns the blocks of a field that is `bits` wide and lies `shift` bits above the lowest bit of its byte.
pub(crate) fn of_bit_field(ranges: &[RangeInclusive<u16>], bits: u32, shift: u32) -> Vec<Masked<u8>> {
    let max = (1u16 << bits) - 1;
    let blocks = ranges.iter().flat_map(|range| of_range(*range.start()..=max.min(*range.end())));
    let place = |field: u16| ((field & max) << shift) as u8;
    blocks.map(|block| Masked { value: place(block.value), mask: place(block.mask) }).collect()
}

/// Returns the prefixes that cover `prefix` without the exceptions.
pub(crate) fn subtract(prefix: IpNet, exceptions: &[IpNet]) -> Vec<IpNet> {
    if exceptions.iter().any(|exception| exception.contains(&prefix)) {
        return Vec::new();
    }
    if !exceptions.iter().any(|exception| prefix.contains(exception)) {
        return vec![prefix];
    }
    let halves = prefix.subnets(prefix.prefix_len() + 1).into_iter().flatten();
    halves.flat_map(|half| subtract(half, exceptions)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_cover_each_value_of_a_range_once() {
        for range in [0..=0, 0..=65535, 1..=65534, 53..=53, 1024..=65535, 8000..=8100, 65535..=65535] {
            let blocks = of_range(range.clone());
            assert!(blocks.len() <= 30, "{range:?}");
            for value in 0..=u16::MAX {
                let matches = blocks.iter().filter(|block| value & block.mask == block.value).count();
                assert_eq!(matches, usize::from(range.contains(&value)), "{value} in {range:?}");
            }
        }
    }

    #[test]
    fn bit_fields_are_shifted_and_open_ranges_end_with_the_field() {
        assert_eq!(of_bit_field(&[46..=46], 6, 2), [Masked { value: 0xb8, mask: 0xfc }]);
        assert_eq!(of_bit_field(&[128..=u16::MAX], 8, 0), [Masked { value: 0x80, mask: 0x80 }]);
    }

    #[test]
    fn exceptions_split_a_prefix() {
        let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<IpNet>>();
        let prefix = parse(&["10.0.0.0/24"])[0];
        assert_eq!(subtract(prefix, &parse(&["10.0.0.64/26"])), parse(&["10.0.0.0/26", "10.0.0.128/25"]));
        assert_eq!(subtract(prefix, &parse(&["10.0.1.0/24", "::/0"])), [prefix]);
        assert_eq!(subtract(prefix, &parse(&["10.0.0.0/8"])), []);
    }
}
