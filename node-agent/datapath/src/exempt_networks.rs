//! Summarises exempt sources by their networks, so that the fast path can rule an exemption out with one bit.

use ipnet::IpNet;
use sluice_abi::armed_index::{Bitmap, network};

/// A bitmap of the networks of IPv4, followed by one for IPv6.
#[derive(Clone, Debug)]
pub struct ExemptNetworks(pub Box<[Bitmap; 2]>);

impl ExemptNetworks {
    pub fn of(prefixes: impl IntoIterator<Item = IpNet>) -> ExemptNetworks {
        let mut bitmaps: Box<[Bitmap; 2]> = Box::new([[0; _]; 2]);
        let [v4, v6] = &mut *bitmaps;
        for prefix in prefixes {
            match prefix {
                IpNet::V4(net) => {
                    // A network of IPv4 is a /16.
                    let addresses = net.network().to_bits()..=net.broadcast().to_bits();
                    for start in addresses.step_by(1 << 16) {
                        set_bit(v4, network(false, start));
                    }
                }
                IpNet::V6(net) => {
                    // A network of IPv6 is a /32. The 2^16 networks of a /16 already set every bit, so a shorter prefix needs
                    // no more.
                    let first = (net.network().to_bits() >> 96) as u32;
                    let last = (net.broadcast().to_bits() >> 96) as u32;
                    for start in (first..=last).take(1 << 16) {
                        set_bit(v6, network(true, start));
                    }
                }
            }
        }
        ExemptNetworks(bitmaps)
    }

    pub fn with(mut self, other: &ExemptNetworks) -> ExemptNetworks {
        for (word, other_word) in self.0.as_flattened_mut().iter_mut().zip(other.0.as_flattened()) {
            *word |= other_word;
        }
        self
    }
}

fn set_bit(bitmap: &mut Bitmap, number: u16) {
    bitmap[usize::from(number / 64)] |= 1 << (number % 64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_sets_the_bit_of_each_network_that_it_touches() {
        for (prefix, expected) in [
            ("192.0.2.1/32", [1, 0]),
            ("10.0.0.0/8", [256, 0]),
            ("0.0.0.0/0", [65_536, 0]),
            ("2001:db8::/64", [0, 1]),
            ("2001:db8::/29", [0, 8]),
            ("fd00::/8", [0, 65_536]),
        ] {
            let networks = ExemptNetworks::of([prefix.parse().unwrap()]);
            assert_eq!(
                networks.0.map(|bits| bits.map(u64::count_ones).iter().sum::<u32>()),
                expected,
                "{prefix}"
            );
        }
    }
}
