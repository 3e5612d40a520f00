//! Derives a filter from a mitigation. Nodes and `kubectl sluice mitigations export` get the same rules.

use std::collections::BTreeSet;

use ipnet::IpNet;
use sluice_admit::{ValidationError, admit_filter, interface_selector, label_selector};
use sluice_crds::{
    AddressMatch, Cidr, FilterRule, Kind, MAX_ENTRIES, Match, MitigationPhase, RuleAction, XdpFilter,
    XdpFilterSpec,
};
use sluice_policy::{Action, Defence, Filter, Mode, Protection, Rule};

use crate::mine::Pattern;
use crate::mitigation::record::Mitigation;

/// Above every priority that users can write, so that no Pass rule exempts a flood.
const PRIORITY: i32 = i16::MAX as i32 + 1;

impl Mitigation {
    /// Returns the name and match of each pattern, restricted to the target.
    pub(crate) fn matches(&self) -> impl Iterator<Item = (String, Match)> {
        self.patterns.iter().enumerate().map(|(at, pattern)| {
            let earlier =
                self.patterns[..at].iter().filter(|other| other.vector() == pattern.vector()).count();
            let name = if earlier == 0 {
                pattern.vector().to_owned()
            } else {
                format!("{}-{}", pattern.vector(), earlier + 1)
            };
            let target =
                AddressMatch { cidrs: vec![Cidr(self.target.to_string())], ..AddressMatch::default() };
            (name, Match { destinations: Some(target), ..pattern.to_match() })
        })
    }

    /// Returns a permanent XdpFilter with the same patterns and `neverDrop`, at the highest priority that users can write.
    pub fn to_xdp_filter(&self, protection: &Protection) -> XdpFilter {
        let of_family =
            protection.never_drop.iter().filter(|net| net.addr().is_ipv4() == self.target.addr().is_ipv4());
        let except: Vec<Cidr> = of_family.map(|net| Cidr(net.to_string())).collect();
        // `except` cannot name a set, so packets from the sets leave the filter first.
        let exemption = (!protection.never_drop_sets.is_empty()).then(|| {
            let sets = protection.never_drop_sets.iter().map(|name| name.as_str().into()).collect();
            let sources = Some(AddressMatch { sets, ..AddressMatch::default() });
            rule("never-drop".to_owned(), RuleAction::Next, Match { sources, ..Match::default() })
        });
        let spared = self.patterns.iter().flat_map(Pattern::spared).collect::<BTreeSet<_>>();
        let cidrs: Vec<Cidr> =
            spared.into_iter().map(|source| Cidr(IpNet::from(*source).to_string())).collect();
        let known_senders = cidrs.chunks(MAX_ENTRIES).zip(1..).map(|(cidrs, number)| {
            let sources = Some(AddressMatch { cidrs: cidrs.to_vec(), ..AddressMatch::default() });
            rule(format!("known-senders-{number}"), RuleAction::Next, Match { sources, ..Match::default() })
        });
        let drops = self.matches().zip(&self.patterns).map(|((name, mut matches), pattern)| {
            if !except.is_empty() {
                matches.sources.get_or_insert_default().except.clone_from(&except);
            }
            let is_challenge = pattern.defence() == Some(Defence::SynChallenge);
            rule(name, if is_challenge { RuleAction::Challenge } else { RuleAction::Drop }, matches)
        });
        let spec = XdpFilterSpec {
            node_selector: label_selector(&protection.nodes),
            interfaces: interface_selector(&protection.interfaces),
            priority: i16::MAX.into(),
            rules: exemption.into_iter().chain(known_senders).chain(drops).collect(),
            ..XdpFilterSpec::default()
        };
        XdpFilter::new(&self.name, spec)
    }

    /// Returns the filter that nodes load. It spares the cluster's own addresses, and only counts while the mitigation awaits approval.
    ///
    /// # Errors
    /// A pattern is not a valid match.
    pub fn to_filter(&self, protection: &Protection) -> Result<Filter, Vec<ValidationError>> {
        let mut filter = admit_filter(&self.to_xdp_filter(protection))?;
        for (rule, pattern) in filter.rules.iter_mut().rev().zip(self.patterns.iter().rev()) {
            rule.needs_flow = pattern.needs_flow();
        }
        filter.rules.insert(0, Rule { action: Action::Next, ..Rule::allow_cluster(filter.hook) });
        filter.object.kind = Kind::XdpMitigation.name().to_owned();
        filter.object.uid.clone_from(&self.uid);
        // The rules change with both objects.
        filter.object.generation = self.revision + protection.object.generation;
        let mode = if self.phase == MitigationPhase::Enforced { Mode::Enforce } else { Mode::Audit };
        Ok(Filter { mode, priority: PRIORITY, expires: Some(self.deadline), ..filter })
    }
}

fn rule(name: String, action: RuleAction, matches: Match) -> FilterRule {
    FilterRule {
        name,
        action,
        rate_limit: None,
        mark: None,
        redirect: None,
        shape: None,
        mode: None,
        later_fragments: None,
        matches,
        empty_fields: Default::default(),
    }
}
