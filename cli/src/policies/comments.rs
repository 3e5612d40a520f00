//! The comments of rules, which validated filters do not have.

use std::collections::BTreeMap;

use sluice_crds::XdpFilterSpec;
use sluice_interpret::Considered;

/// By the names of the filter and of the rule.
#[derive(Clone, Debug, Default)]
pub struct RuleComments(BTreeMap<String, BTreeMap<String, String>>);

impl RuleComments {
    pub fn add(&mut self, filter: &str, spec: &XdpFilterSpec) {
        let comments = spec.rules.iter().filter_map(|rule| Some((rule.name.clone(), rule.comment.clone()?)));
        self.0.insert(filter.to_owned(), comments.collect());
    }

    pub fn of(&self, considered: &Considered) -> Option<&str> {
        let of_filter = self.0.get(&considered.filter.object.name)?;
        of_filter.get(&considered.rule.name).map(String::as_str)
    }
}
