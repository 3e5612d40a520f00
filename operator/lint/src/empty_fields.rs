//! Warns about match fields that are written but empty, and therefore restrict nothing.

use sluice_crds::XdpFilterSpec;

use crate::warning::{Reason, Warning};

/// Takes the API object, because a validated filter does not distinguish an empty field from an absent one.
pub fn empty_field_warnings(spec: &XdpFilterSpec) -> Vec<Warning> {
    let warning = |(rule, field): (&str, &str)| Warning {
        rule: Some(rule.to_owned()),
        reason: Reason::EmptyField,
        message: format!(
            "has an empty match.{field}, which matches every {}: add a value, or remove the field if that is intended",
            subject(field)
        ),
    };
    spec.empty_fields().map(warning).collect()
}

fn subject(field: &str) -> &'static str {
    match field.split('.').next().unwrap_or_default() {
        "sources" | "sourceMacs" => "source",
        "destinations" | "destinationMacs" => "destination",
        "sourcePorts" | "destinationPorts" => "port",
        "protocols" => "protocol",
        "vlans" => "VLAN",
        "dns" => "DNS question",
        _ => "packet",
    }
}
