//! Conditions as kstatus reads them, and the reasons that this operator gives.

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

/// The values of a condition's `reason`.
pub mod reason {
    /// Accepted is True: the object compiles.
    pub const ACCEPTED: &str = "Accepted";
    /// Accepted is True: the object compiles, but the failsafe passes some packets that its rules would drop.
    pub const SHADOWED_BY_FAILSAFE: &str = "ShadowedByFailsafe";
    /// Accepted is False: a field has a value that cannot be compiled; the message names it.
    pub const INVALID: &str = "Invalid";
    /// Accepted is False: a rule or a set names a set that is not there, or that has no contents yet.
    pub const UNKNOWN_SET: &str = "UnknownSet";
    /// Accepted is False: sets include each other in a cycle.
    pub const SET_CYCLE: &str = "SetCycle";
    /// Accepted is False: a list of the set has not been readable yet; the message says which and why.
    pub const UNREAD_LIST: &str = "UnreadList";
    /// Accepted is True for a set: one of its lists is invalid, and its last valid contents stay active.
    pub const LAST_GOOD: &str = "LastGood";
    /// Ready is True for a set: no active filter uses it, so no node needs it.
    pub const UNUSED: &str = "Unused";
    /// Accepted is False: an older load balancer has the same address and cannot share it.
    pub const CONFLICT: &str = "Conflict";
    /// Accepted is False: the address lies in no pool that is granted to this namespace.
    pub const ADDRESS_NOT_GRANTED: &str = "AddressNotGranted";
    /// Accepted is False: the address belongs to a node, Service, pod or failsafe entry.
    pub const ADDRESS_IN_USE: &str = "AddressInUse";
    /// Accepted is False: a static backend has the address of a pod.
    pub const POD_BACKEND: &str = "PodBackend";
    /// Accepted is False: the Service in `backends.service` does not exist, or the operator cannot read it.
    pub const SERVICE_NOT_FOUND: &str = "ServiceNotFound";
    /// Accepted is False: the Service in `backends.service` lacks a VIP or a port of the load balancer.
    pub const SERVICE_MISMATCH: &str = "ServiceMismatch";
    /// For a Service: its namespace has no address pool of the Service's IP family.
    pub const NO_ADDRESS_POOL: &str = "NoAddressPool";
    /// For a Service: the pools of its namespace have no free address.
    pub const POOL_EXHAUSTED: &str = "PoolExhausted";
    /// For a Service: the API server rejected the write of its XdpLoadBalancer.
    pub const WRITE_FAILED: &str = "WriteFailed";
    /// Ready is True and Programmed is False for a filter: its expiresAt has passed, and no node enforces it any more.
    pub const EXPIRED: &str = "Expired";
    /// Programmed or Ready is True.
    pub const PROGRAMMED: &str = "Programmed";
    /// Programmed or Ready is False: nodes have not confirmed this generation yet.
    pub const PENDING: &str = "Pending";
    /// A Service's sluice.dev/Protected is False: no XdpProtection enforces its capacity.
    pub const NO_PROTECTION: &str = "NoProtection";
    /// Programmed or Ready is False: the rollout has not reached all nodes yet.
    pub const ROLLING_OUT: &str = "RollingOut";
    /// Programmed or Ready is False: a user has paused the rollout.
    pub const PAUSED: &str = "Paused";
    /// Programmed or Ready is False: a gate of the rollout has failed, and autoRollback is false.
    pub const HALTED: &str = "Halted";
    /// Programmed or Ready is False: this generation was rolled back, and the previous one is active again.
    pub const ROLLED_BACK: &str = "RolledBack";
    /// Programmed or Ready is False: at least one node refused it; `status.nodes.failing` has the reasons.
    pub const REJECTED: &str = "Rejected";
    /// Ready is False: too many nodes are unreachable.
    pub const UNREACHABLE: &str = "Unreachable";
    /// Ready is False: the node selector or the interface selection matches nothing.
    pub const NO_NODES: &str = "NoNodes";
    /// The nodes of a rollout's first wave reject their plan, probably because of another object.
    pub const BLOCKED: &str = "Blocked";
    /// Ready is False: no backend of the balancer passes its health check.
    pub const NO_HEALTHY_BACKENDS: &str = "NoHealthyBackends";
    /// Ready is False: every backend fails the checks of at least half of the nodes, so none can be taken out.
    pub const CHECKS_FAILING: &str = "ChecksFailing";
    /// The source lost most of its objects at once; the last good state is held until it is confirmed.
    pub const MASS_DELETION: &str = "MassDeletion";
    /// A node rejects: its kernel has no tcx, which the filter's hook needs.
    pub const HOOK_REFUSED: &str = "HookRefused";
    /// A node rejects: its kernel has no tcx, which marks need.
    pub const MARKS_REFUSED: &str = "MarksRefused";
    /// A node rejects: the filter would exceed its agent's limit of rules.
    pub const TOO_MANY_RULES: &str = "TooManyRules";
    /// A node rejects: the filter's address sets would exceed its agent's limit of prefixes.
    pub const TOO_MANY_PREFIXES: &str = "TooManyPrefixes";
    /// A node has no working session with a BGP peer.
    pub const SESSION_DOWN: &str = "SessionDown";
    /// A route or a FlowSpec rule is meant for a BGP peer, and no node announces it.
    pub const NOT_ANNOUNCED: &str = "NotAnnounced";
    /// A Service does not have the address of the others with its sharing key.
    pub const NOT_SHARED: &str = "NotShared";
    /// Routers are asked to drop all traffic to a VIP.
    pub const BLACKHOLED: &str = "Blackholed";
    /// A node rejects: its agent is older than the previous release, so it gets no updates.
    pub const AGENT_OUTDATED: &str = "AgentOutdated";
    /// For one node: the object's selector does not select it.
    pub const NOT_SELECTED: &str = "NotSelected";
    /// For one node: no agent has ever connected from it.
    pub const NO_AGENT: &str = "NoAgent";
    /// For one node: it enforces an epoch that the operator's store has never committed.
    pub const EPOCH_AHEAD: &str = "EpochAhead";
    /// For one node: it keeps objects from a lost store that have not returned.
    pub const OBJECTS_KEPT: &str = "ObjectsKept";
    /// For one node: it could not load its stored plan after a reboot, and some of those policies have not returned.
    pub const PLAN_LOST: &str = "PlanLost";
    /// Stalled is True, or a node rejects: hardware takes VLAN tags off before XDP sees the frame.
    pub const VLAN_TAGS_STRIPPED: &str = "VlanTagsStripped";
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
