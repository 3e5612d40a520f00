//! Tests the order of filters with equal priority.

use sluice_policy::{Action, Filter, Interfaces, Match, Rule};

use crate::build::*;

fn web(action: Action) -> Vec<Rule> {
    vec![rule("web", action, Match { destination_ports: ports(443, 443), ..Match::default() })]
}

#[test]
fn filters_that_only_drop_run_first_and_allow_lists_last() {
    let allow_list =
        |name, rules| Filter { default_action: Action::Drop, allow_established: true, ..filter(name, rules) };
    let expected = [
        Filter { priority: 1, ..allow_list("z-preferred", web(Action::Pass)) },
        filter("y-block-list", [web(Action::Next), web(Action::Drop)].concat()),
        allow_list("w-only-our-country", web(Action::Next)),
        Filter { allow_established: true, ..filter("x-country-block", web(Action::Drop)) },
        filter("v-block-list-with-exception", [web(Action::Pass), web(Action::Drop)].concat()),
        filter("u-open-port", web(Action::Pass)),
        filter("a-final-rule", vec![rule("rest", Action::Drop, Match::default())]),
        allow_list("b-deny-all", vec![]),
        allow_list("firewall", web(Action::Pass)),
        Filter { default_action: Action::Pass, ..filter("vpn", vec![]) },
        Filter { interfaces: Interfaces::every_outward(), ..allow_list("everywhere", web(Action::Pass)) },
    ];
    let mut sorted: Vec<&Filter> = expected.iter().rev().collect();
    sorted.sort_by_key(|&filter| filter.run_order());
    let name = |filter: &Filter| filter.object.name.clone();
    assert_eq!(Vec::from_iter(sorted.into_iter().map(name)), Vec::from_iter(expected.iter().map(name)));
}
