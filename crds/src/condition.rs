//! Conditions as kstatus reads them.

use schemars::{Schema, SchemaGenerator, json_schema};

pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// Room for the five types used now and for what others add.
pub const MAX_CONDITIONS: usize = 16;

/// The values of a condition's `type`.
pub mod condition_type {
    /// The object is valid and compiles, and conflicts with no older object.
    pub const ACCEPTED: &str = "Accepted";
    /// Nodes have read back exactly this generation from their kernels.
    pub const PROGRAMMED: &str = "Programmed";
    /// Every selected node that can be reached enforces exactly this generation.
    pub const READY: &str = "Ready";
    /// Present, and True, only while a change is on its way to the nodes (kstatus).
    pub const RECONCILING: &str = "Reconciling";
    /// Present, and True, only while no progress is possible without a change by the user (kstatus).
    pub const STALLED: &str = "Stalled";
}

/// The upstream type lacks the list map, without which two writers would replace each other's conditions.
pub(crate) fn conditions_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "description": "Accepted, Programmed and Ready. Reconciling and Stalled appear only while they are true.",
        "maxItems": MAX_CONDITIONS,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["type", "status", "lastTransitionTime", "reason", "message"],
            "properties": {
                "type": {
                    "type": "string", "maxLength": 316,
                    "description": "Accepted, Programmed, Ready, Reconciling or Stalled."
                },
                "status": {
                    "type": "string", "enum": ["True", "False", "Unknown"],
                    "description": "True, False or Unknown."
                },
                "observedGeneration": {
                    "type": "integer", "format": "int64", "minimum": 0,
                    "description": "The metadata.generation that this condition describes."
                },
                "lastTransitionTime": {
                    "type": "string", "format": "date-time",
                    "description": "When the status last changed."
                },
                "reason": {
                    "type": "string", "minLength": 1, "maxLength": 1024,
                    "pattern": "^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$",
                    "description": "A machine-readable reason in CamelCase."
                },
                "message": {
                    "type": "string", "maxLength": 32768,
                    "description": "A human-readable explanation, with the fix."
                }
            }
        }
    })
}
