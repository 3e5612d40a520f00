//! Builds the kernel's lookup structure for an address family of a set.
//!
//! The layout is defined in `ebpf/abi/src/set.rs`.

use ipnet::{Ipv4Net, Ipv6Net};
use sluice_abi::{BucketV4, BucketV6, SET_BLOCK, SetHead};

use super::parts::{Bucket, Parts};

/// The contents of a set's map, padded to whole blocks.
#[derive(Clone, PartialEq, Eq)]
pub struct Layout {
    words: Vec<u64>,
}

impl Layout {
    /// `nets` are sorted and disjoint. `None` if there are none.
    pub fn v4(nets: &[Ipv4Net]) -> Option<Layout> {
        let ranges = nets.iter().map(|net| {
            let first = u32::from(net.network());
            (first, u32::from(net.broadcast()).checked_add(1))
        });
        Layout::of::<BucketV4>(&bounds(ranges))
    }

    /// Like [`Layout::v4`], for IPv6.
    pub fn v6(nets: &[Ipv6Net]) -> Option<Layout> {
        let ranges = nets.iter().map(|net| {
            let first = u128::from(net.network());
            (first, u128::from(net.broadcast()).checked_add(1))
        });
        Layout::of::<BucketV6>(&bounds(ranges))
    }

    fn of<B: Bucket>(bounds: &[B::Number]) -> Option<Layout> {
        if bounds.is_empty() {
            return None;
        }
        let mut parts = Parts::<B>::new(bounds);
        let root_level = 1;
        parts.add_node(0, bounds.len(), root_level);
        let Parts { nodes, cells, buckets, search_bounds, .. } = parts;
        let nodes: &[u8] = bytemuck::cast_slice(&nodes);
        let cells: &[u8] = bytemuck::cast_slice(&cells);
        let buckets: &[u8] = bytemuck::cast_slice(&buckets);
        let search_bounds: &[u8] = bytemuck::cast_slice(&search_bounds);

        // The nodes follow the head. Each later part begins a new block.
        let block_after = |offset: usize, part: &[u8]| (offset + part.len()).next_multiple_of(SET_BLOCK);
        let nodes_offset = size_of::<SetHead>();
        let cells_offset = block_after(nodes_offset, nodes);
        let buckets_offset = block_after(cells_offset, cells);
        let search_bounds_offset = block_after(buckets_offset, buckets);
        let length = block_after(search_bounds_offset, search_bounds);
        let head = SetHead {
            cells: (cells_offset / SET_BLOCK) as u32,
            buckets: (buckets_offset / SET_BLOCK) as u32,
            bounds: (search_bounds_offset / SET_BLOCK) as u32,
            ..SetHead::default()
        };

        let mut words = vec![0; length / size_of::<u64>()];
        let bytes: &mut [u8] = bytemuck::cast_slice_mut(&mut words);
        let mut put = |offset: usize, part: &[u8]| bytes[offset..][..part.len()].copy_from_slice(part);
        put(0, bytemuck::bytes_of(&head));
        put(nodes_offset, nodes);
        put(cells_offset, cells);
        put(buckets_offset, buckets);
        put(search_bounds_offset, search_bounds);
        Some(Layout { words })
    }

    /// Returns the first blocks, padded to a front of `size` bytes. Returns `None` if the cells do not fit.
    pub fn front(&self, size: usize) -> Option<Layout> {
        let head: SetHead = bytemuck::pod_read_unaligned(&self.bytes()[..size_of::<SetHead>()]);
        let cells_end = head.buckets as usize * SET_BLOCK;
        if cells_end > size {
            return None;
        }
        let padded = self.words.iter().copied().chain(std::iter::repeat(0));
        Some(Layout { words: padded.take(size / size_of::<u64>()).collect() })
    }

    pub fn bytes(&self) -> &[u8] {
        bytemuck::cast_slice(&self.words)
    }
}

/// Returns the addresses at which membership changes, merging adjacent ranges. Each range has an exclusive
/// end, which is `None` at the end of the address space.
fn bounds<B: Copy + PartialEq>(ranges: impl ExactSizeIterator<Item = (B, Option<B>)>) -> Vec<B> {
    let mut bounds = Vec::with_capacity(2 * ranges.len());
    for (first, end) in ranges {
        if bounds.last() == Some(&first) {
            bounds.pop();
        } else {
            bounds.push(first);
        }
        bounds.extend(end);
    }
    bounds
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

    use proptest::prelude::*;
    use sluice_abi::{CUT_BUCKET, SET_CELLS, SET_DEPTH, SetNode};
    use sluice_address_set::AddressSet;

    use super::*;

    /// Mirrors the kernel program's lookup.
    fn contains<B: Bucket>(layout: &Layout, number: u128) -> bool {
        let from = |block: u32| &layout.bytes()[block as usize * SET_BLOCK..];
        let head: &SetHead = bytemuck::from_bytes(&from(0)[..size_of::<SetHead>()]);
        let nodes: &[SetNode] =
            bytemuck::cast_slice(&layout.bytes()[size_of::<SetHead>()..SET_BLOCK * head.cells as usize]);
        let cells: &[u32] = bytemuck::cast_slice(from(head.cells));
        let buckets: &[B] = bytemuck::cast_slice(from(head.buckets));
        let search_bounds: &[B::Bound] = bytemuck::cast_slice(from(head.bounds));
        let among = |below: u32, bounds: &[B::Bound]| {
            let up_to = bounds.iter().filter(|bound| B::number(**bound) <= number).count();
            (below as usize + up_to) & 1 == 1
        };
        let joined = |[high, low]: [u64; 2]| u128::from(high) << 64 | u128::from(low);
        let mut node = &nodes[0];
        for _ in 0..SET_DEPTH {
            if number < joined(node.lowest) {
                return node.below & 1 == 1;
            }
            if number >= joined(node.highest) {
                return (node.below + node.bounds) & 1 == 1;
            }
            if node.scale == 0 {
                return among(node.below, &search_bounds[node.first as usize..][..node.bounds as usize]);
            }
            let above = ((number - joined(node.lowest)) >> node.shift) as u64;
            let cell = ((above * node.scale) >> 32) as u32;
            let at = (node.first + cell / SET_CELLS) as usize;
            if cells[at] >> (cell % SET_CELLS) & 1 == 0 {
                return false;
            }
            let (below, count) = buckets[at].head();
            if count != CUT_BUCKET {
                return among(below, &buckets[at].bounds()[..count as usize]);
            }
            node = &nodes[below as usize];
        }
        panic!("the layout exceeds the maximum depth");
    }

    fn is_in(set: &AddressSet, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => Layout::v4(set.v4())
                .is_some_and(|layout| contains::<BucketV4>(&layout, u32::from(address).into())),
            IpAddr::V6(address) => {
                Layout::v6(set.v6()).is_some_and(|layout| contains::<BucketV6>(&layout, address.into()))
            }
        }
    }

    fn set(nets: &[&str]) -> AddressSet {
        nets.iter().map(|net| net.parse::<ipnet::IpNet>().expect("a prefix")).collect()
    }

    #[test]
    fn lookups_are_exact_at_prefix_and_address_space_boundaries() {
        let all =
            set(&["10.0.0.0/8", "11.0.0.0/9", "255.255.255.255/32", "0.0.0.0/32", "ffff::/16", "::/128"]);
        for (address, expected) in [
            ("9.255.255.255", false),
            ("10.0.0.0", true),
            ("11.127.255.255", true),
            ("11.128.0.0", false),
            ("255.255.255.254", false),
            ("255.255.255.255", true),
            ("0.0.0.0", true),
            ("0.0.0.1", false),
            ("::", true),
            ("::1", false),
            ("fffe:ffff::", false),
            ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", true),
        ] {
            assert_eq!(is_in(&all, address.parse().expect("an address")), expected, "{address}");
        }
    }

    #[test]
    fn a_full_set_matches_everything_and_an_empty_set_nothing() {
        for address in ["0.0.0.0", "255.255.255.255", "::", "ffff::"] {
            let address: IpAddr = address.parse().expect("an address");
            assert!(is_in(&set(&["0.0.0.0/0", "::/0"]), address));
            assert!(!is_in(&AddressSet::default(), address));
        }
    }

    /// Generates clustered prefixes of mixed lengths, as in real block lists.
    fn nets() -> impl Strategy<Value = Vec<ipnet::IpNet>> {
        let v4 = (any::<u32>(), 0..=3u32, 0..=32u8).prop_map(|(bits, crowd, length)| {
            ipnet::IpNet::new(IpAddr::V4(Ipv4Addr::from(bits >> (8 * crowd))), length).expect("a length")
        });
        let v6 = (any::<u128>(), 0..=7u32, 0..=128u8).prop_map(|(bits, crowd, length)| {
            ipnet::IpNet::new(IpAddr::V6(Ipv6Addr::from(bits >> (16 * crowd))), length).expect("a length")
        });
        proptest::collection::vec(prop_oneof![v4, v6], 0..300)
    }

    /// Returns addresses around a prefix's ends, which expose off-by-one errors.
    fn edges(net: &ipnet::IpNet) -> Vec<IpAddr> {
        match net {
            ipnet::IpNet::V4(net) => {
                let (first, last) = (u32::from(net.network()), u32::from(net.broadcast()));
                let edges = [first.wrapping_sub(1), first, last, last.wrapping_add(1), first / 2 + last / 2];
                edges.map(|bits| IpAddr::V4(bits.into())).to_vec()
            }
            ipnet::IpNet::V6(net) => {
                let (first, last) = (u128::from(net.network()), u128::from(net.broadcast()));
                let edges = [first.wrapping_sub(1), first, last, last.wrapping_add(1), first / 2 + last / 2];
                edges.map(|bits| IpAddr::V6(bits.into())).to_vec()
            }
        }
    }

    /// Each node's first slice contains all the lower clusters, so splitting them would exceed the maximum
    /// depth.
    #[test]
    fn clusters_nested_beyond_the_maximum_depth_are_found() {
        let crowd = |bits: u32| (0..12u32).map(move |host| (1u128 << bits) + 2 * u128::from(host));
        let addresses: Vec<u128> = (5..127).flat_map(crowd).collect();
        let set: AddressSet = addresses.iter().map(|bits| IpAddr::V6((*bits).into()).into()).collect();
        for bits in addresses {
            for (address, expected) in [(bits, true), (bits + 1, false), (bits - 1, false)] {
                assert_eq!(is_in(&set, IpAddr::V6(address.into())), expected, "{address:x}");
            }
        }
    }

    proptest! {
        #[test]
        fn layout_lookups_agree_with_the_set(nets in nets(), others in proptest::collection::vec(any::<u32>(), 20)) {
            let set: AddressSet = nets.iter().copied().collect();
            let others = others.into_iter().map(|bits| IpAddr::V4(bits.into()));
            for address in nets.iter().flat_map(edges).chain(others) {
                prop_assert_eq!(is_in(&set, address), set.contains(address), "{}", address);
            }
        }
    }
}
