//! The rule that `allowCluster` adds, and the built-in address set that the rule uses.

use crate::filter::{Action, Filter, LaterFragments, Match, Mode, PrefixSet, Rule};
use crate::selection::Hook;
use crate::sparing::Sparing;

/// Name of both the rule and the set. The API allows no underscore in the names that users choose.
pub const CLUSTER: &str = "_cluster";

impl Rule {
    /// Passes packets from the cluster's addresses, or on egress to them.
    pub fn allow_cluster(hook: Hook) -> Rule {
        let cluster = Some(PrefixSet { sets: vec![CLUSTER.to_owned()], ..PrefixSet::default() });
        let matches = match hook {
            Hook::Xdp | Hook::TcIngress => Match { sources: cluster, ..Match::default() },
            Hook::TcEgress => Match { destinations: cluster, ..Match::default() },
        };
        Rule {
            name: CLUSTER.to_owned(),
            action: Action::Pass,
            mode: Mode::Enforce,
            later_fragments: LaterFragments::NoMatch,
            matches,
            sparing: Sparing::Nothing,
            logging: Default::default(),
        }
    }

    /// Returns the field of the filter that has added this rule for the cluster's addresses.
    pub fn cluster_field(&self) -> Option<&'static str> {
        if self.name != CLUSTER {
            return None;
        }
        if self.action == Action::Next { Some("skipCluster") } else { Some("allowCluster") }
    }
}

impl Filter {
    pub fn allows_cluster(&self) -> bool {
        self.rules.first().is_some_and(|rule| rule.name == CLUSTER)
    }

    /// Returns `allowCluster` or `skipCluster`, whichever the filter has, for messages.
    pub fn cluster_field(&self) -> Option<&'static str> {
        self.rules.first()?.cluster_field()
    }

    /// Returns the rules of `spec.rules`, without the one that `allowCluster` adds.
    pub fn spec_rules(&self) -> &[Rule] {
        if self.allows_cluster() { &self.rules[1..] } else { &self.rules }
    }
}
