//! Lists the counters that each policy has.

use sluice_policy::{Action, Balancer, Filter, Mode};

/// Counter name of a filter's default action.
const DEFAULT: &str = "_default";
/// Counter name of the packets that belong to the node's established connections.
const ESTABLISHED: &str = "_established";

/// The name and the verdict of one of a policy's counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterName {
    pub name: String,
    pub verdict: &'static str,
}

/// Returns the filter's counters, in the order of its rules.
///
/// Each counter has its rule's verdict. A packet that gets another verdict, such as a later fragment under
/// `laterFragments: Drop`, is counted separately.
pub fn of_filter(filter: &Filter) -> Vec<CounterName> {
    let verdict = |rule_mode: Mode, action: Action| {
        if filter.mode == Mode::Audit || rule_mode == Mode::Audit {
            return "audited";
        }
        match action {
            Action::Pass => "pass",
            Action::Drop | Action::Reject => "drop",
            Action::Next => "next",
            Action::Count | Action::RateLimit(_) | Action::Mark(_) | Action::Shape(_) | Action::Challenge => {
                "continue"
            }
            Action::Redirect(_) => "redirect",
        }
    };

    let mut entries = Vec::new();
    if filter.allow_established {
        let verdict = verdict(Mode::Enforce, Action::Pass);
        entries.push(CounterName { name: ESTABLISHED.to_owned(), verdict });
    }
    for rule in &filter.rules {
        entries.push(CounterName { name: rule.name.clone(), verdict: verdict(rule.mode, rule.action) });
    }
    if filter.default_action != Action::Next {
        let verdict = verdict(Mode::Enforce, filter.default_action);
        entries.push(CounterName { name: DEFAULT.to_owned(), verdict });
    }
    entries
}

/// Returns one counter for each pair of a VIP and a backend, named `VIP>BACKEND`.
pub fn of_balancer(balancer: &Balancer) -> Vec<CounterName> {
    let pairs = sluice_balance::rings::vips(balancer).flat_map(|vip| {
        let backends = balancer.backends_of(vip.address).map(|backend| backend.address);
        backends.map(move |backend| CounterName { name: format!("{vip}>{backend}"), verdict: "pass" })
    });
    pairs.collect()
}
