//! Compares the Service proxies of the nodes.
//!
//! The nodes of a cluster run the same proxies. A node that lacks one which works elsewhere has just booted, or its proxy has failed.

use std::collections::BTreeSet;

use sluice_abi::proxy::{CHECKED, CILIUM, KUBE_PROXY};

use super::{BackendState, Results};
use crate::checks::CheckId;
use crate::checks::kube_proxy::{cilium_id, healthz_id};

#[derive(Clone, Copy)]
pub struct Proxies {
    /// The flags of this node.
    pub own: u16,
    /// The proxies that work on this node or on a backend that answers.
    expected: u16,
}

impl Proxies {
    /// Collects this node's proxy flags and those in the pongs. `passed` are the checks that have ever passed.
    pub fn of(results: &Results, passed: &BTreeSet<CheckId>, has_cni_program: bool) -> Proxies {
        let kube_proxy = results.get(&healthz_id());
        let cilium = results.get(&cilium_id());
        // Cilium answers before it has attached its programs, and reports an error while the API server is down.
        let runs_cilium =
            passed.contains(&cilium_id()) && cilium.is_some_and(|health| !health.cannot_connect());
        let mut own = 0;
        if kube_proxy.is_some_and(|health| health.healthy) {
            own |= KUBE_PROXY;
        }
        if runs_cilium && has_cni_program {
            own |= CILIUM;
        }
        if kube_proxy.is_some() && cilium.is_some() {
            own |= CHECKED;
        }
        let others = results.values().filter(|health| health.healthy).filter_map(|health| health.proxies);
        Proxies { own, expected: others.fold(own, |all, flags| all | flags) & !CHECKED }
    }

    /// Returns the state of a node with these flags.
    pub fn state(self, flags: u16) -> BackendState {
        let missing = self.expected & !flags;
        let has_checked_itself = flags & CHECKED != 0;
        if missing == 0 {
            BackendState::Open
        } else if !has_checked_itself {
            BackendState::Unknown
        } else {
            BackendState::Closed
        }
    }

    /// Whether this node's check has found that it lacks a proxy that other nodes have.
    pub fn lacks(self, proxy: u16) -> bool {
        let has_checked_itself = self.own & CHECKED != 0;
        let missing = self.expected & !self.own;
        has_checked_itself && missing & proxy != 0
    }
}
