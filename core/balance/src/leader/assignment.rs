//! Chooses the node for an address that a provider moves. No election can do that, because the nodes share no LAN.

use std::collections::BTreeMap;

use sluice_plan::Hash;

use crate::attraction::Rank;

/// Another node must be better for this long before it takes an address from one that still serves. A move ends the connections of a
/// Service without a tunnel. A new address waits as long, or the node that reports first would get all of them.
const STEADY_MS: i64 = 2_000;

/// A node's ability to serve an address, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suitability {
    Failed,
    /// The node runs, and does not serve the address.
    Unfit,
    LastResort,
    /// The node is cordoned, not Ready or shutting down.
    Leaving,
    /// The node serves the address, but its plan may be outdated.
    Joining,
    Fit,
}

impl Suitability {
    /// `rank` is what the node has reported for the address.
    pub fn of(rank: Option<Rank>, is_leaving: bool) -> Suitability {
        match rank {
            None => Suitability::Unfit,
            Some(Rank::LastResort | Rank::Joining) => Suitability::LastResort,
            Some(_) if is_leaving => Suitability::Leaving,
            Some(Rank::HeldBack) => Suitability::Joining,
            Some(Rank::Normal) => Suitability::Fit,
        }
    }
}

/// The choice of the node for one address.
#[derive(Debug, Default)]
pub struct Assignment {
    node: Option<String>,
    /// The time from which a better node may take the address.
    moves_at: Option<i64>,
}

impl Assignment {
    pub fn to(node: String) -> Assignment {
        Assignment { node: Some(node), moves_at: None }
    }

    /// Returns `None` until some node can serve the address.
    pub fn node(&self) -> Option<&str> {
        self.node.as_deref()
    }

    pub fn next_deadline(&self) -> Option<i64> {
        self.moves_at
    }

    /// Keeps the node while it works, and otherwise chooses the best one. Addresses with the same `seed` make the same choice.
    ///
    /// A node has no suitability while its agent restarts, or has yet to report. It then keeps its addresses, and gets no others.
    pub fn update(&mut self, nodes: &BTreeMap<&str, Option<Suitability>>, seed: &str, now: i64) {
        let waited_until = self.moves_at.take();
        let current = match self.node().and_then(|node| nodes.get(node)) {
            None if self.node.is_none() => Suitability::Unfit,
            None => Suitability::Failed,
            Some(Some(suitability)) if *suitability < Suitability::Joining => *suitability,
            Some(_) => return,
        };
        let least = current.max(Suitability::Unfit);
        let better = nodes.iter().filter(|(_, suitability)| **suitability > Some(least));
        let best = better
            .max_by_key(|(name, suitability)| (**suitability, Hash::of(format!("{seed} {name}").as_bytes())));
        let Some((best, _)) = best else { return };

        let moves_at = waited_until.unwrap_or(now + STEADY_MS);
        if current == Suitability::Failed || now >= moves_at {
            self.node = Some((*best).to_owned());
        } else {
            self.moves_at = Some(moves_at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Suitability::*;
    use super::*;

    /// Starts on node a. Each step has its second, and the suitabilities of the nodes a and b.
    fn nodes_after(steps: &[(i64, Option<Suitability>, Option<Suitability>)]) -> String {
        let mut assignment = Assignment::to("a".to_owned());
        let step = |&(second, of_a, of_b): &(i64, _, _)| {
            assignment.update(&[("a", of_a), ("b", of_b)].into(), "shop", second * 1_000);
            assignment.node().unwrap().to_owned()
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn an_address_stays_while_its_node_works_or_its_agent_restarts() {
        let steps = [(0, Some(Fit)), (10, None), (70, None), (71, Some(Joining)), (80, Some(Joining))];
        assert_eq!(nodes_after(&steps.map(|(second, of_a)| (second, of_a, Some(Fit)))), "aaaaa");
    }

    #[test]
    fn an_address_leaves_a_failed_node_at_once_and_does_not_return() {
        assert_eq!(nodes_after(&[(0, Some(Failed), Some(Fit)), (60, Some(Fit), Some(Fit))]), "bb");
    }

    #[test]
    fn an_address_leaves_a_cordoned_node_only_for_one_that_serves_it() {
        for (other, expected) in
            [(Some(Fit), "ab"), (Some(Leaving), "aa"), (Some(LastResort), "aa"), (None, "aa")]
        {
            assert_eq!(nodes_after(&[(0, Some(Leaving), other), (2, Some(Leaving), other)]), expected);
        }
    }

    #[test]
    fn new_addresses_spread_although_one_node_reports_first() {
        let node_of = |seed: u32| {
            let mut assignment = Assignment::default();
            for (now, of_b) in [(0, Unfit), (100, Fit), (STEADY_MS, Fit)] {
                assignment.update(&[("a", Some(Fit)), ("b", Some(of_b))].into(), &seed.to_string(), now);
            }
            assignment.node().unwrap().to_owned()
        };
        let on_b = (0..100).filter(|seed| node_of(*seed) == "b").count();
        assert!((30..70).contains(&on_b), "{on_b}");
    }

    #[test]
    fn a_brief_fault_moves_nothing() {
        let steps = [(0, Unfit), (1, Fit), (2, Unfit), (3, Unfit), (4, Unfit)];
        assert_eq!(nodes_after(&steps.map(|(second, of_a)| (second, Some(of_a), Some(Fit)))), "aaaab");
    }

    #[test]
    fn no_address_moves_to_a_node_that_does_not_serve_it() {
        assert_eq!(nodes_after(&[(0, Some(Failed), Some(Unfit)), (60, Some(Failed), None)]), "aa");
    }
}
