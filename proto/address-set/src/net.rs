//! Operations on sorted prefix lists of either family.

use ipnet::{Ipv4Net, Ipv6Net};

/// A prefix without host bits. Prefixes sort by address and then by length, so a prefix precedes those that
/// it covers.
pub trait Net: Copy + Ord {
    /// A sort key with the same order that is faster to compare.
    type Key: Ord;
    fn key(self) -> Self::Key;
    fn truncated(self) -> Self;
    fn covers(self, other: Self) -> bool;
    /// Returns `None` for a /0.
    fn parent(self) -> Option<Self>;
    /// Returns `None` for a single address.
    fn halves(self) -> Option<[Self; 2]>;
}

macro_rules! net {
    ($net:ty, $key:ty, $of:expr) => {
        impl Net for $net {
            type Key = $key;
            fn key(self) -> $key {
                $of(self)
            }
            fn truncated(self) -> Self {
                self.trunc()
            }
            fn covers(self, other: Self) -> bool {
                self.contains(&other)
            }
            fn parent(self) -> Option<Self> {
                self.supernet()
            }
            fn halves(self) -> Option<[Self; 2]> {
                let mut halves = self.subnets(self.prefix_len() + 1).ok()?;
                Some([halves.next()?, halves.next()?])
            }
        }
    };
}
net!(Ipv4Net, u64, |net: Ipv4Net| u64::from(u32::from(net.addr())) << 8 | u64::from(net.prefix_len()));
net!(Ipv6Net, (u128, u8), |net: Ipv6Net| (net.addr().into(), net.prefix_len()));

/// Sorts the prefixes, removes covered ones and merges siblings.
pub fn collapse<N: Net>(mut nets: Vec<N>) -> Vec<N> {
    for net in &mut nets {
        *net = net.truncated();
    }
    // Lists are usually sorted except for recent additions, and the stable sort is fast on sorted runs.
    nets.sort_by_key(|net| net.key());
    // The first `kept` prefixes are the result so far.
    let mut kept = 0;
    for next in 0..nets.len() {
        let mut net = nets[next];
        if kept > 0 && nets[kept - 1].covers(net) {
            continue;
        }
        // Two siblings merge into their parent, which may have a sibling in turn.
        while let Some(parent) = net.parent()
            && kept > 0
            && nets[kept - 1].parent() == Some(parent)
        {
            net = parent;
            kept -= 1;
        }
        nets[kept] = net;
        kept += 1;
    }
    nets.truncate(kept);
    nets.shrink_to_fit();
    nets
}

/// The prefix of a collapsed list that covers `net`.
pub fn covering<N: Net>(nets: &[N], net: N) -> Option<N> {
    let after = nets.partition_point(|prefix| *prefix <= net);
    nets[..after].last().copied().filter(|prefix| prefix.covers(net))
}

/// Subtracts one collapsed list from another. The result is also collapsed, because a split prefix never
/// keeps both halves whole.
pub fn without<N: Net>(nets: &[N], except: &[N]) -> Vec<N> {
    let mut remainder = Vec::with_capacity(nets.len());
    for net in nets {
        push_remainder(*net, except, &mut remainder);
    }
    remainder
}

/// Appends the parts of `net` that are outside `except`.
fn push_remainder<N: Net>(net: N, except: &[N], remainder: &mut Vec<N>) {
    if covering(except, net).is_some() {
        return;
    }
    let inside = &except[except.partition_point(|exception| *exception < net)..];
    let inside = &inside[..inside.partition_point(|exception| net.covers(*exception))];
    match net.halves() {
        Some(halves) if !inside.is_empty() => {
            for half in halves {
                push_remainder(half, inside, remainder);
            }
        }
        _ => remainder.push(net),
    }
}
