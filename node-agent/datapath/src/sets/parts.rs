//! Builds the nodes, cells and buckets of an address set's lookup structure.
//!
//! A bound is an address at which a range of members begins, or the first address after such a range. A node divides the span
//! of its bounds into buckets of equal width, and each bucket into cells. A cell's bit is set if it holds a member.
//! `ebpf/abi/src/set.rs` has the details.

use bytemuck::Pod;
use sluice_abi::{BucketV4, BucketV6, CUT_BUCKET, SET_CELLS, SET_DEPTH, SetNode};

/// An IPv4 or IPv6 bucket.
pub trait Bucket: Pod {
    /// An address as an integer.
    type Number: Copy + Ord + Into<u128>;
    /// An address as it is stored in a bucket.
    type Bound: Pod;

    const CAPACITY: usize;

    fn new(below: u32, count: u32) -> Self;
    fn put(&mut self, position: usize, bound: Self::Number);
    fn bound(number: Self::Number) -> Self::Bound;

    #[cfg(test)]
    fn head(&self) -> (u32, u32);
    #[cfg(test)]
    fn bounds(&self) -> &[Self::Bound];
    #[cfg(test)]
    fn number(bound: Self::Bound) -> u128;
}

macro_rules! bucket {
    ($bucket:ty, $number:ty, $bound:ty, $capacity:literal, $to:expr, $from:expr) => {
        impl Bucket for $bucket {
            type Number = $number;
            type Bound = $bound;

            const CAPACITY: usize = $capacity;

            fn new(below: u32, count: u32) -> Self {
                let mut bucket = Self { below, count, ..Self::default() };
                bucket.bounds.fill(Self::bound(<$number>::MAX));
                bucket
            }
            fn put(&mut self, position: usize, bound: $number) {
                self.bounds[position] = Self::bound(bound);
            }
            fn bound(number: $number) -> $bound {
                $to(number)
            }
            #[cfg(test)]
            fn head(&self) -> (u32, u32) {
                (self.below, self.count)
            }
            #[cfg(test)]
            fn bounds(&self) -> &[$bound] {
                &self.bounds
            }
            #[cfg(test)]
            fn number(bound: $bound) -> u128 {
                $from(bound)
            }
        }
    };
}
bucket!(BucketV4, u32, u32, 14, |number| number, u128::from);
bucket!(BucketV6, u128, [u64; 2], 7, halves, |[high, low]: [u64; 2]| u128::from(high) << 64
    | u128::from(low));

/// A lookup structure under construction.
pub struct Parts<'a, B: Bucket> {
    bounds: &'a [B::Number],
    pub nodes: Vec<SetNode>,
    /// For each bucket, a bit for each of its cells.
    pub cells: Vec<u32>,
    pub buckets: Vec<B>,
    /// The bounds of the nodes that have no buckets and use binary search.
    pub search_bounds: Vec<B::Bound>,
}

impl<'a, B: Bucket> Parts<'a, B> {
    pub fn new(bounds: &'a [B::Number]) -> Parts<'a, B> {
        Parts { bounds, nodes: Vec::new(), cells: Vec::new(), buckets: Vec::new(), search_bounds: Vec::new() }
    }

    /// Adds a node that distributes the bounds `first..end` over buckets. Returns the node's index.
    pub fn add_node(&mut self, first: usize, end: usize, level: u32) -> u32 {
        let bounds = &self.bounds[first..end];
        let lowest = bounds[0].into();
        let highest = bounds[bounds.len() - 1].into();
        let number = self.nodes.len();
        let mut node = SetNode {
            lowest: halves(lowest),
            highest: halves(highest),
            first: self.search_bounds.len() as u32,
            below: first as u32,
            bounds: bounds.len() as u32,
            ..SetNode::default()
        };
        // Binary search takes a map lookup for each step, so only the deepest level and a single bound use it.
        if level == SET_DEPTH || bounds.len() == 1 {
            self.search_bounds.extend(bounds.iter().map(|bound| B::bound(*bound)));
            self.nodes.push(node);
            return number as u32;
        }
        // The buckets are half full on average.
        let buckets = bounds.len().div_ceil(B::CAPACITY / 2);
        let range = highest - lowest;
        node.first = self.buckets.len() as u32;
        // The shift reduces an offset from `lowest` to 32 bits. The scale, with 32 fractional bits, maps that to a cell.
        node.shift = (u128::BITS - range.leading_zeros()).saturating_sub(u32::BITS);
        let steps = (range >> node.shift) as u64 + 1;
        node.scale = ((buckets as u64 * u64::from(SET_CELLS)) << 32) / steps;
        self.nodes.push(node);
        let first_bucket = self.buckets.len();
        self.buckets.resize(first_bucket + buckets, B::zeroed());
        self.cells.resize(first_bucket + buckets, 0);
        let cut = Cut { lowest, shift: node.shift, scale: node.scale, first_bucket, first, end };
        self.fill_buckets(&cut, level);
        self.mark_members(&cut);
        number as u32
    }

    fn fill_buckets(&mut self, cut: &Cut, level: u32) {
        let mut first = cut.first;
        let mut first_unfilled = cut.first_bucket;
        while first < cut.end {
            let bucket = self.bucket_of(cut, first);
            // The buckets in between hold no bounds.
            self.buckets[first_unfilled..bucket].fill(B::new(first as u32, 0));

            let mut end = first;
            while end < cut.end && self.bucket_of(cut, end) == bucket {
                end += 1;
            }
            self.buckets[bucket] = self.new_bucket(first, end, level);
            first = end;
            first_unfilled = bucket + 1;
        }
    }

    /// Sets each cell that holds a member of the set.
    fn mark_members(&mut self, cut: &Cut) {
        // Each even bound starts a range of members, which ends just before the next bound.
        for start in (cut.first..cut.end).filter(|bound| bound % 2 == 0) {
            let first_address = self.bounds[start].into();
            let last_address: u128 =
                if start + 1 < cut.end { self.bounds[start + 1].into() - 1 } else { cut.last(self.bounds) };
            self.mark(cut.cell(first_address), cut.cell(last_address), cut.first_bucket);
        }
    }

    /// Returns a bucket with the bounds `first..end`. If they do not fit, it refers to a new node.
    fn new_bucket(&mut self, first: usize, end: usize, level: u32) -> B {
        if end - first > B::CAPACITY {
            return B::new(self.add_node(first, end, level + 1), CUT_BUCKET);
        }
        let mut bucket = B::new(first as u32, (end - first) as u32);
        for (position, bound) in self.bounds[first..end].iter().enumerate() {
            bucket.put(position, *bound);
        }
        bucket
    }

    fn bucket_of(&self, cut: &Cut, bound: usize) -> usize {
        cut.first_bucket + (cut.cell(self.bounds[bound].into()) / u64::from(SET_CELLS)) as usize
    }

    /// Sets the cells `from..=to` of the node whose first bucket is `first_bucket`.
    fn mark(&mut self, from: u64, to: u64, first_bucket: usize) {
        let cells = u64::from(SET_CELLS);
        for bucket in from / cells..=to / cells {
            let first = if bucket == from / cells { from % cells } else { 0 };
            let last = if bucket == to / cells { to % cells } else { cells - 1 };
            self.cells[first_bucket + bucket as usize] |=
                (u32::MAX >> (cells - 1 - last)) & (u32::MAX << first);
        }
    }
}

/// A node's range of bounds, and its mapping from addresses to cells.
struct Cut {
    lowest: u128,
    shift: u32,
    scale: u64,
    first_bucket: usize,
    /// The node has the bounds `first..end`.
    first: usize,
    end: usize,
}

impl Cut {
    fn cell(&self, number: u128) -> u64 {
        (((number - self.lowest) >> self.shift) as u64 * self.scale) >> 32
    }

    fn last<N: Copy + Into<u128>>(&self, bounds: &[N]) -> u128 {
        bounds[self.end - 1].into()
    }
}

fn halves(number: u128) -> [u64; 2] {
    [(number >> 64) as u64, number as u64]
}
