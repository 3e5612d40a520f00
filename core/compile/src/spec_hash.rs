//! The hash of a policy's contents, as `status.hash` shows it. It excludes the object's identity, rollout and
//! expiry, so equal specs have equal hashes. The structs are destructured without `..`, so that a new field
//! causes a compile error here.

use sluice_plan::{Hash, PolicyRef, encode};
use sluice_policy::{Balancer, BalancerOptions, Filter, ObjectRef};

pub fn filter_hash(filter: &Filter) -> Hash {
    let Filter {
        object: _,
        nodes,
        interfaces,
        attach,
        hook,
        mode,
        priority,
        default_action,
        malformed,
        allow_established,
        rules,
        expires: _,
        rollout: _,
        upstream: _,
        standby: _,
        steering,
    } = filter;
    let placement = (nodes, interfaces, attach, hook, mode, priority);
    let mut bytes = encode(&(placement, default_action, malformed, allow_established));
    bytes.extend(rules.encoded());
    if !steering.is_empty() {
        bytes.extend(encode(steering));
    }
    Hash::of(&bytes)
}

pub fn balancer_hash(balancer: &Balancer) -> Hash {
    let Balancer {
        object: _,
        created: _,
        nodes,
        interfaces,
        addresses,
        ports,
        backends,
        slots,
        health_check,
        options,
    } = balancer;
    // The backends of a Service are not part of the spec.
    let backends = if options.service.is_some() { &[][..] } else { backends };
    let mut bytes = encode(&(nodes, interfaces, addresses, ports, backends, slots, health_check));
    if *options != BalancerOptions::default() {
        bytes.extend(encode(options));
    }
    Hash::of(&bytes)
}

/// Returns the reference that identifies a filter in plans and status.
pub fn filter_ref(filter: &Filter) -> PolicyRef {
    policy_ref(&filter.object, filter_hash(filter))
}

/// Returns the reference that identifies a load balancer in plans and status.
pub fn balancer_ref(balancer: &Balancer) -> PolicyRef {
    policy_ref(&balancer.object, balancer_hash(balancer))
}

fn policy_ref(object: &ObjectRef, hash: Hash) -> PolicyRef {
    let ObjectRef { kind, namespace, name, uid, generation } = object.clone();
    PolicyRef { kind, namespace, name, uid, generation, hash }
}
