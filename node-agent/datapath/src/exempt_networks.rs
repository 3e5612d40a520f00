//! Summarises exempt sources by their networks, so that the fast path can rule an exemption out with one bit.

use ipnet::IpNet;
use sluice_abi::armed_index::{Bitmap, network};

/// For IPv4 and IPv6.
#[derive(Clone, Debug)]
pub struct ExemptNetworks(pub Box<[Bitmap; 2]>);

impl ExemptNetworks {
    pub fn of(prefixes: impl IntoIterator<Item = IpNet>) -> ExemptNetworks {
        let mut bits: Box<[Bitmap; 2]> = Box::new([[0; _]; 2]);
        for prefix in prefixes {
            let (is_v6, starts) = match prefix {
                IpNet::V4(net) => {
                    (false, (net.network().to_bits()..=net.broadcast().to_bits()).step_by(1 << 16))
                }
                IpNet::V6(net) => {
                    let [first, last] =
                        [net.network(), net.broadcast()].map(|end| (end.to_bits() >> 96) as u32);
                    (true, (first..=last).step_by(1))
                }
            };
            // The networks of an IPv6 /16 already have every hash.
            for number in starts.take(1 << 16).map(|start| network(is_v6, start)) {
                bits[usize::from(is_v6)][usize::from(number / 64)] |= 1 << (number % 64);
            }
        }
        ExemptNetworks(bits)
    }

    pub fn with(mut self, other: &ExemptNetworks) -> ExemptNetworks {
        self.0
            .as_flattened_mut()
            .iter_mut()
            .zip(other.0.as_flattened())
            .for_each(|(own, other)| *own |= other);
        self
    }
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
