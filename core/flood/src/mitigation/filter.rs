//! Derives a filter from a mitigation.

use std::collections::BTreeSet;

use sluice_pattern::{dns, p0f};
use sluice_plan::protocol::UDP;
use sluice_policy::limits::MAX_ENTRIES;
use sluice_policy::pattern::{Connection, DnsMatch, DnsName};
use sluice_policy::{
    Action, Defence, Filter, Hook, LaterFragments, LimitKey, Match, Mode, ObjectRef, Patterns, PortRange,
    PrefixSet, Protection, Rate, RateLimit, Rule, Sparing,
};

use crate::mine::{DNS_PORT, Pattern};
use crate::mitigation::record::{Mitigation, MitigationPhase};
use crate::standby::echo_limit;

/// Above every priority that users can write, so that no Pass rule exempts a flood.
const PRIORITY: i32 = i16::MAX as i32 + 1;

/// A mined rule that exceeds a limit on which the compiler relies.
#[derive(Debug, thiserror::Error)]
#[error("rule {rule}: {problem}")]
pub struct InvalidRule {
    rule: String,
    problem: String,
}

impl Mitigation {
    /// Returns the name and match of each pattern, restricted to the target.
    pub fn matches(&self) -> impl Iterator<Item = (String, Match)> {
        self.patterns.iter().enumerate().map(|(position, pattern)| {
            let earlier =
                self.patterns[..position].iter().filter(|other| other.vector() == pattern.vector()).count();
            // Further patterns of the same vector get the suffixes -2, -3 and so on.
            let name = if earlier == 0 {
                pattern.vector().to_owned()
            } else {
                format!("{}-{}", pattern.vector(), earlier + 1)
            };
            (name, Match { destinations: Some(PrefixSet::from_iter([self.target])), ..pattern.to_match() })
        })
    }

    /// Returns the exemptions for `neverDrop`, known senders and existing DNS names, then one rule for each pattern.
    pub fn rules(&self, protection: &Protection) -> Vec<Rule> {
        let mut rules = Vec::new();
        // `except` cannot name a set, so packets from the sets leave the filter first.
        let sets = PrefixSet { sets: protection.never_drop_sets.clone(), ..PrefixSet::default() };
        if !sets.is_open() {
            rules.push(exemption("never-drop".to_owned(), sets));
        }

        let spared: BTreeSet<_> = self.patterns.iter().flat_map(Pattern::spared).copied().collect();
        for (senders, number) in Vec::from_iter(spared).chunks(MAX_ENTRIES).zip(1..) {
            rules.push(exemption(format!("known-senders-{number}"), senders.iter().copied().collect()));
        }

        let existing_names: Vec<_> = self.patterns.iter().flat_map(Pattern::passed_names).collect();
        if !existing_names.is_empty() {
            rules.push(exemption_for_names(existing_names));
        }

        for ((name, matches), pattern) in self.matches().zip(&self.patterns) {
            if !pattern.is_for_routers {
                rules.push(self.rule_for_pattern(pattern, name, matches, protection));
            }
        }
        rules
    }

    fn rule_for_pattern(
        &self,
        pattern: &Pattern,
        name: String,
        mut matches: Match,
        protection: &Protection,
    ) -> Rule {
        let is_ipv4 = self.target.addr().is_ipv4();
        for net in protection.never_drop.iter().filter(|net| net.addr().is_ipv4() == is_ipv4) {
            matches.sources.get_or_insert_default().push_exception(*net);
        }

        // A mined rule applies the test of the defence that it refines.
        let refined = pattern.refines().filter(|defence| !protection.disabled_defences.contains(defence));
        if refined == Some(Defence::OutOfStateTcp) {
            matches.patterns.connection = Some(Connection::Unknown);
        }
        let action = match pattern.defence().or(refined) {
            Some(Defence::SynChallenge) => Action::Challenge,
            Some(Defence::EchoLimit) => limit_to(echo_limit(protection.threshold.packets_per_second)),
            Some(Defence::Capacity) => {
                limit_to(self.kind.limit().map_or(1, |limit| limit.rate.per_second.into()))
            }
            _ => Action::Drop,
        };
        let sparing = if pattern.needs_flow() { Sparing::WantedAndForwarded } else { Sparing::Wanted };
        Rule { sparing, ..rule(name, action, matches) }
    }

    /// Returns the filter that nodes load. It spares the cluster's own addresses, and only counts while the mitigation awaits approval.
    ///
    /// # Errors
    /// A pattern is not a valid match.
    pub fn to_filter(&self, protection: &Protection) -> Result<Filter, InvalidRule> {
        let mut rules = self.rules(protection);
        rules.iter().try_for_each(validate)?;
        rules.insert(0, Rule { action: Action::Next, ..Rule::allow_cluster(Hook::Xdp) });
        let object = ObjectRef {
            kind: sluice_plan::MITIGATION_KIND.to_owned(),
            namespace: String::new(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            // The rules change with both objects.
            generation: self.revision + protection.object.generation,
        };
        let mode = if self.phase == MitigationPhase::Enforced { Mode::Enforce } else { Mode::Audit };
        Ok(Filter {
            object,
            mode,
            priority: PRIORITY,
            expires: Some(self.deadline),
            rules: rules.into(),
            ..protection.sampling_filter()
        })
    }
}

fn limit_to(limit: u64) -> Action {
    Action::RateLimit(RateLimit {
        rate: Rate::PacketsPerSecond(limit),
        burst: limit,
        per: LimitKey::Rule,
        ban_seconds: None,
    })
}

fn exemption(name: String, sources: PrefixSet) -> Rule {
    rule(name, Action::Next, Match { sources: Some(sources), ..Match::default() })
}

fn exemption_for_names(names: Vec<DnsName>) -> Rule {
    let dns = DnsMatch { names, types: Vec::new(), ignore_case: true, malformed: false };
    let matches = Match {
        protocols: vec![UDP],
        destination_ports: vec![PortRange { first: DNS_PORT, last: DNS_PORT }],
        patterns: Patterns { dns: Some(dns), ..Patterns::default() },
        ..Match::default()
    };
    rule("existing-names".to_owned(), Action::Next, matches)
}

fn rule(name: String, action: Action, matches: Match) -> Rule {
    Rule {
        name,
        action,
        mode: Mode::Enforce,
        later_fragments: LaterFragments::NoMatch,
        matches,
        sparing: Sparing::Nothing,
        logging: Default::default(),
    }
}

/// Checks a rule against the limits of a user's rule, because its pattern comes from an attacker's packets.
///
/// Only the parsers know the limits of DNS names and p0f signatures, so those are formatted and parsed again.
fn validate(rule: &Rule) -> Result<(), InvalidRule> {
    let invalid = |problem: String| InvalidRule { rule: rule.name.clone(), problem };
    if let Some(list) = rule.matches.overlong_list() {
        return Err(invalid(format!("{list} has too many entries")));
    }
    for name in rule.matches.patterns.dns.iter().flat_map(|dns| &dns.names) {
        dns::parse_name(&name.to_string()).map_err(|error| invalid(error.to_string()))?;
    }
    for signature in &rule.matches.patterns.p0f {
        p0f::parse(&signature.to_string()).map_err(|error| invalid(error.to_string()))?;
    }
    Ok(())
}
