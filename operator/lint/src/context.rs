//! The configuration around a filter that affects its warnings.

use std::net::IpAddr;

use sluice_plan::Failsafe;
use sluice_policy::Filter;

#[derive(Clone, Copy, Debug)]
pub struct LintContext<'a> {
    pub failsafe: &'a Failsafe,
    /// The known node addresses. The failsafe applies to traffic to them.
    pub node_addresses: &'a [IpAddr],
    /// Filters that may run before this one.
    pub before: &'a [&'a Filter],
}
