//! Warns about interface names that are accepted but unlikely to work.

use sluice_crds::printable;
use sluice_policy::Interfaces;
use sluice_problem::Reason;

use crate::warning::Warning;

/// Warns about wildcards under `names`, where they are compared literally.
pub fn interface_name_warnings(interfaces: &Interfaces) -> Vec<Warning> {
    let warning = |name: &String| Warning {
        rule: None,
        reason: Reason::PatternInNames,
        message: format!(
            "spec.interfaces.names has \"{}\", which selects only an interface with exactly that name: write it under \
             patterns",
            printable(name)
        ),
    };
    interfaces.names.iter().filter(|name| name.contains(['*', '?', '['])).map(warning).collect()
}
