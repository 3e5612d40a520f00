//! Orders pending status writes round-robin, so that the rate limit starves no object.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Iterates over all of `map`, starting after `last`. An object that changes constantly or cannot be written thus starves no other.
pub fn starting_after<'a, K: Ord, V>(
    map: &'a BTreeMap<K, V>,
    last: Option<&K>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let next = map.range((last.map_or(Unbounded, Excluded), Unbounded));
    next.chain(last.into_iter().flat_map(|last| map.range((Unbounded, Included(last)))))
}

/// Alternates between policies and nodes, so that neither a joining fleet nor constantly changing policies starve the other kind.
pub fn interleave<T>(policies: Vec<T>, nodes: Vec<T>) -> impl Iterator<Item = T> {
    let mut policies = policies.into_iter();
    let mut nodes = nodes.into_iter();
    let mut is_turn_of_nodes = true;
    std::iter::from_fn(move || {
        is_turn_of_nodes = !is_turn_of_nodes;
        if is_turn_of_nodes {
            nodes.next().or_else(|| policies.next())
        } else {
            policies.next().or_else(|| nodes.next())
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_robin_resumes_after_last_written_key() {
        let map = BTreeMap::from([(1, ()), (2, ()), (3, ())]);
        let order =
            |last: Option<i32>| starting_after(&map, last.as_ref()).map(|(key, ())| *key).collect::<Vec<_>>();
        assert_eq!(order(None), [1, 2, 3]);
        assert_eq!(order(Some(1)), [2, 3, 1]);
        assert_eq!(order(Some(3)), [1, 2, 3]);
        assert_eq!(order(Some(0)), [1, 2, 3], "it is gone");
    }

    #[test]
    fn policies_and_nodes_alternate() {
        let taken =
            |policies: &[u8], nodes: &[u8]| interleave(policies.to_vec(), nodes.to_vec()).collect::<Vec<_>>();
        assert_eq!(taken(&[1, 2], &[11, 12, 13, 14]), [1, 11, 2, 12, 13, 14]);
        assert_eq!(taken(&[1, 2, 3], &[11]), [1, 11, 2, 3]);
        assert_eq!(taken(&[], &[11, 12]), [11, 12]);
    }
}
