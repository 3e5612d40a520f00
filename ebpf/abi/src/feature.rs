//! Declares each optional stage of the packet pipeline: its bit, its role in the fast path and its shared maps.
//!
//! The loader removes the code of a feature that is off. `CONTRIBUTING.md` describes how to add a stage.

use crate::dimension::{DESTINATION_SETS, ESTABLISHED, SOURCE_SETS};
use crate::shared_map::SharedMap;

macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident: $origin:ident $bits:expr, $role:ident, [$($map:ident),*];)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            pub const ALL: &[Feature] = &[$(Feature::$feature),*];

            #[inline(always)]
            pub const fn origin(self) -> Origin {
                match self { $(Feature::$feature => Origin::$origin,)* }
            }

            /// Returns the feature's bits in the word of its origin. The feature is on if any of them is set.
            #[inline(always)]
            pub const fn bits(self) -> u64 {
                match self { $(Feature::$feature => $bits,)* }
            }

            pub const fn fast_path(self) -> FastPathRole {
                match self { $(Feature::$feature => FastPathRole::$role,)* }
            }

            /// Returns the shared maps that the feature's code uses, besides the counters and the statistics.
            pub const fn maps(self) -> &'static [SharedMap] {
                match self { $(Feature::$feature => &[$(SharedMap::$map),*],)* }
            }
        }
    };
}

features! {
    /// The interface has at least one entry.
    Entries: Plan 1 << 32, Handled, [];
    /// Evaluation may continue after a match: Next, Count, RateLimit, Mark, Shape or Audit mode.
    Continuing: Plan 1 << 33, Handled, [];
    /// The entries are few and simple, so `Config::straight` holds them and there are no rows.
    Straight: Plan 1 << 37, Handled, [];
    /// There are more entries than bits in a row, so the classifier also uses decision trees.
    Large: Plan 1 << 38, Disables, [];
    /// Some entry limits a rate.
    Limits: Plan 1 << 39, Handled, [Tokens, LimitTables];
    /// Some entry marks packets.
    Marks: Plan 1 << 40, Handled, [];
    /// Some entry has match programs. Such a plan also has [`Feature::Continuing`].
    Checks: Plan 1 << 44, Handled, [];
    /// Some entry redirects or shapes. Such a plan also has [`Feature::Continuing`].
    Steering: Plan 1 << 47, Handled, [RedirectTargets, RedirectSockets];
    /// Some entry matches on address sets.
    Sets: Plan 1 << SOURCE_SETS | 1 << DESTINATION_SETS, Handled, [Sets, SetFronts, SetLargeFronts];
    /// Some entry matches the connections of local sockets and the replies to recorded flows.
    Established: Plan 1 << ESTABLISHED, Handled, [Flows, FlowSummary, Proofs, Defence];

    Failsafe: Node 1 << 0, Handled, [NodeAddresses, Peers, PeerPorts, FailsafeBuckets];
    /// Some entries apply at the failsafe's ports.
    FailsafeRules: Node 1 << 24, Handled, [];
    /// The failsafe looks a peer up in the built-in address sets.
    FailsafeSets: Node 1 << 25, Handled, [Sets, SetFronts, SetLargeFronts];
    /// The program has a balancer image: it balances, or its node is a backend.
    Balancer: Node 1 << 1, Handled, [Connections, Handshakes, Claims, Fragments, Probes, Strays, Clients, Flows, FlowSummary, Proofs, Defence];
    /// The program is loaded for a packet capture.
    Capture: Node 1 << 2, Handled, [];
    /// Packets leave by the interface, so this node's end is their source.
    Egress: Node 1 << 3, Disables, [];
    /// The program is bound to one NIC and asks its driver for the VLAN tag that the NIC stripped.
    VlanMetadata: Node 1 << 4, Unaffected, [];
    /// The flow sampler runs on this interface.
    Sampling: Node 1 << 5, Handled, [Samples, Sampling, Tap];
    /// The program samples dropped packets while a user watches them.
    DropStream: Node 1 << 6, Handled, [Samples, Sampling, Tap, SampleTokens, SenderTokens];
    /// Samples say whether the node wants their flow, and mitigations spare such flows. The program also has [`Feature::Sampling`].
    FlowTable: Node 1 << 7, Handled, [Flows, FlowSummary, Proofs, Trickle, Defence];
    /// Some entry matches on `connection`. Such a plan also has [`Feature::Continuing`].
    Connections: Node 1 << 8, Handled, [Flows, FlowSummary, Proofs, Defence, Retries, Attempts, Budgets, ClientTokens];
    /// Some entry challenges SYNs. Such a plan also has [`Feature::Continuing`].
    Challenge: Node 1 << 9, Handled, [Flows, FlowSummary, Proofs, Defence, Retries, Attempts, Budgets, Trusted, Replies, ReplyTokens, ClientTokens];
    /// Another program may translate the node's ports, so the flow table also identifies flows by their remote end alone.
    RemoteEnds: Node 1 << 10, Handled, [Flows, FlowSummary, Proofs];
    /// Another program may translate VIPs after the MSS clamp has run, so the balancer records the SYNs that it delivers to this node.
    Deliveries: Node 1 << 11, Handled, [VipSyns];
    /// The agent may arm defences from its own samples. The program also has [`Feature::FlowTable`].
    Standby: Node 1 << 12, Handled, [Armed, ArmedIndex, ArmedTokens, Usage, Exemptions, Sets, SetFronts, SetLargeFronts, Flows, FlowSummary, Proofs, Defence, Retries, Attempts, Budgets, Trusted, Replies, ReplyTokens, ClientTokens];
    /// Rate limits, defences and the flow table take the time from [`Trace::now`](crate::Trace::now). Only tests turn it on.
    TestClock: Node 1 << 13, Unaffected, [];
    /// Some entry answers the packets that it drops.
    Reject: Node 1 << 20, Handled, [Replies, ReplyTokens];
    /// Some rate limit bans the sources that exceed it.
    Bans: Node 1 << 14, Handled, [Bans, Sets, SetFronts, SetLargeFronts, Flows, FlowSummary, Proofs, Defence];
    /// An outgoing filter has `allowEstablished`. The program at tc ingress records the flows that pass, and the one at egress reads them.
    IncomingFlows: Node 1 << 15, Disables, [IncomingFlows];
    /// The packets of a tc program have no Ethernet header of their own, as on VPN devices and IP tunnels.
    WithoutEthernet: Node 1 << 16, Disables, [];
}

/// The word of [`Config`](crate::Config) that holds a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The compiler sets the bit in the plan body. Stored plans fix these values, and the plan encoding reserves bits 48 and up.
    Plan,
    /// The loader derives the bit from plan sections and node settings. New stages belong here.
    Node,
}

/// How the fast path treats a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastPathRole {
    /// The feature changes nothing that the fast path decides.
    Unaffected,
    /// The fast path has the feature's code, or leaves the feature's packets to the pipeline.
    Handled,
    /// The program gets no fast path. This is slower but always correct, so a new stage starts here.
    Disables,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_features_share_a_bit() {
        for (position, feature) in Feature::ALL.iter().enumerate() {
            let same_word =
                Feature::ALL[..position].iter().filter(|other| other.origin() == feature.origin());
            same_word
                .for_each(|other| assert_eq!(feature.bits() & other.bits(), 0, "{feature:?} and {other:?}"));
        }
    }

    #[test]
    fn every_map_has_a_user() {
        for map in
            SharedMap::ALL.iter().filter(|map| ![SharedMap::Counters, SharedMap::Statistics].contains(map))
        {
            assert!(Feature::ALL.iter().any(|feature| feature.maps().contains(map)), "{map:?}");
        }
    }
}
