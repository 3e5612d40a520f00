//! The label selector of Kubernetes with bounds, so that CEL's cost estimate stays finite.

use schemars::{Schema, SchemaGenerator, json_schema};

pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

/// Upper limit of a list of selectors.
pub const MAX_SELECTORS: usize = 16;

pub(crate) fn node_selector_schema(_: &mut SchemaGenerator) -> Schema {
    selector_schema("Selects nodes by label. All requirements must match. Default: every node.")
}

pub(crate) fn canary_schema(_: &mut SchemaGenerator) -> Schema {
    selector_schema(
        "Selects the canary nodes by label. They form the first wave, which holds as long as the first step. Default: \
         no canary wave.",
    )
}

pub(crate) fn pool_nodes_schema(_: &mut SchemaGenerator) -> Schema {
    selector_schema(
        "Selects the nodes that receive the traffic of the pool's Services. Default: the Helm value services.nodeSelector.",
    )
}

pub(crate) fn namespace_selectors_schema(_: &mut SchemaGenerator) -> Schema {
    list_schema(
        "Namespaces that match one of these label selectors may use the pool, as may those in namespaces.",
    )
}

pub(crate) fn service_selectors_schema(_: &mut SchemaGenerator) -> Schema {
    list_schema(
        "A Service must match one of these label selectors to get a new address. Default: every Service.",
    )
}

fn list_schema(description: &str) -> Schema {
    let mut item = selector_schema("A label selector. All requirements must match.");
    item.remove("nullable");
    json_schema!({
        "type": "array", "maxItems": MAX_SELECTORS, "x-kubernetes-list-type": "atomic", "items": item,
        "description": description
    })
}

fn selector_schema(description: &str) -> Schema {
    let key = json_schema!({"type": "string", "minLength": 1, "maxLength": 317,
        "description": "A label's key."});
    let value = json_schema!({"type": "string", "maxLength": 63});
    json_schema!({
        "type": "object",
        "nullable": true,
        "description": description,
        "properties": {
            "matchLabels": {
                "type": "object", "maxProperties": 16, "additionalProperties": value,
                "description": "Labels that must be present, with exactly these values."
            },
            "matchExpressions": {
                "type": "array", "maxItems": 16, "x-kubernetes-list-type": "atomic",
                "description": "Label requirements, all of which must match.",
                "items": {
                    "type": "object", "required": ["key", "operator"],
                    "properties": {
                        "key": key,
                        "operator": {"type": "string", "enum": ["In", "NotIn", "Exists", "DoesNotExist"],
                            "description": "In and NotIn compare with values; Exists and DoesNotExist take \
                                none."},
                        "values": {"type": "array", "maxItems": 64, "x-kubernetes-list-type": "atomic", "items": value,
                            "description": "The values that In and NotIn compare with."}
                    },
                    "x-kubernetes-validations": [{
                        "rule": "(self.operator in ['In', 'NotIn']) == (has(self.values) && \
                            self.values.size() > 0)",
                        "message": "In and NotIn need values, Exists and DoesNotExist take none: add or \
                            remove values"
                    }]
                }
            }
        }
    })
}
