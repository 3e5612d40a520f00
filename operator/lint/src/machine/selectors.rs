//! Derives from selectors where a policy runs, before any node has reported it.

use sluice_policy::Interfaces;

pub fn fits_pattern(pattern: &str, name: &str) -> bool {
    pattern == name || glob::Pattern::new(pattern).is_ok_and(|glob| glob.matches(name))
}

/// Whether the selector takes this interface. Alternative names are not known here.
pub fn selects(wanted: &Interfaces, name: &str, has_default_route: bool) -> bool {
    (wanted.default_route && has_default_route)
        || wanted.names.iter().any(|wanted| wanted == name)
        || wanted.patterns.iter().any(|pattern| fits_pattern(pattern, name))
}
