//! Combines the test policies with a thousand more rules to exercise the decision-tree classifier.
//!
//! The trees are used once there are more rules than a rule bitmap has bits.

use sluice_policy::{Action, Filter, Match, PortRange};

use crate::oracle::build::{all, destination_ports, filter, from, rule};

/// Returns a filter of 1,100 rules with the lowest priority. Few test packets match them.
pub fn others() -> Filter {
    let rules = (0..1100u16).map(|number| {
        let source = format!("198.18.{}.{}/29", number / 32, number % 32 * 8);
        let port = 1000 + number;
        let matches = Match {
            sources: from(&[&source], &[]).sources,
            destination_ports: vec![PortRange { first: port, last: port + 9 }],
            ..Match::default()
        };
        rule(&format!("other-{number}"), Action::Drop, matches)
    });
    Filter { priority: i32::MIN, ..filter("zz-others", Action::Next, rules.collect()) }
}

/// Puts the filters before [`others`]. A rule's match fields determine its position in the classifier.
pub fn before_others(mut filters: Vec<Filter>) -> Vec<Filter> {
    filters.push(others());
    filters
}

/// Puts the filters after [`others`], and ends with a non-terminal rule that no other rule follows.
pub fn behind_others(mut filters: Vec<Filter>) -> Vec<Filter> {
    let last = filter("zz-last", Action::Next, vec![rule("all", Action::Count, all())]);
    filters.extend([Filter { priority: i32::MAX, ..others() }, Filter { priority: i32::MIN, ..last }]);
    filters
}

/// Returns one rule for each range of 40 ports. Every second rule also matches later fragments.
pub fn ports_alone() -> Vec<Filter> {
    let rules = (0..1500u16).map(|number| {
        let action = if number % 2 == 0 { Action::Drop } else { Action::Pass };
        let matches =
            Match { protocols: vec![6, 17], ..destination_ports(&[(number * 40, number * 40 + 39)]) };
        rule(&format!("ports-{number}"), action, matches)
    });
    vec![filter("ports", Action::Drop, rules.collect())]
}
