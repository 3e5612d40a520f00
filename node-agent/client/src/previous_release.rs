//! The fields of a `Hello` that only the operator of the previous release reads.
//!
//! Helm replaces the agents and the operator at the same time, so this agent can meet that operator. Without these fields, it would
//! reduce the node's plan. The next release deletes this file, and reserves the fields.

use sluice_proto::v1::{Capabilities, Hello};

const PLAN_SCHEMAS: &[u32] = &[4, 3, 2];
const PLAN_SECTIONS: &[&str] = &[
    "failsafe-exceptions/1",
    "sampling/1",
    "balancing/1",
    "patterns/1",
    "steering/1",
    "defences/1",
    "services/1",
    "bgp/1",
    "advertising/1",
    "bgp-options/1",
    "standby/1",
    "standby-guard/1",
    "bans/1",
    "fallback/1",
    "standby-limits/1",
    "strays/1",
    "incoming-flows/1",
];

pub fn add_fields(hello: Hello) -> Hello {
    let capabilities = hello.capabilities.map(|capabilities| Capabilities {
        sampling: true,
        capture: true,
        timetables: true,
        exchanges: true,
        traffic_check: true,
        ..capabilities
    });
    Hello {
        plan_schemas: PLAN_SCHEMAS.to_vec(),
        plan_sections: PLAN_SECTIONS.iter().map(ToString::to_string).collect(),
        set_changes: true,
        capabilities,
        ..hello
    }
}
