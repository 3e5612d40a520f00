use sluice_policy::ObjectRef;

/// The reason why a class's plan cannot be compiled. Each variant names the object to change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    #[error(
        "{kind}/{name}: brings the node to {total} rules and default actions, and the limit is {limit}: remove at \
         least {over} rules, or narrow the nodeSelector of this filter or an earlier one",
        kind = object.kind, name = object.name, over = total - limit
    )]
    TooManyEntries { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} broad rules (with no or very wide addresses, protocols and \
         ports) and distinct combinations of other fields, and the limit is {limit} on a node with more than 1,024 \
         rules: narrow the rules by address or port, or select fewer nodes",
        kind = object.kind, name = object.name
    )]
    TooManyWide { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} combinations of the addresses, protocols and ports in the lists \
         of its rules, and the limit is {limit} on a node with more than 1,024 rules: shorten the lists, or select \
         fewer nodes",
        kind = object.kind, name = object.name
    )]
    TooManyCombinations { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: {total} rules of the node match the same packets by addresses, protocols and ports, and \
         the limit is {limit} on a node with more than 1,024 rules: remove shadowed rules, or narrow them",
        kind = object.kind, name = object.name
    )]
    TooManyAlike { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: overlaps so much with other rules of the node that they need {total} {what} in total, and \
         the limit is {limit} on a node with more than 1,024 rules: narrow its broadest rules, or select fewer \
         nodes",
        kind = object.kind, name = object.name
    )]
    TooInvolved { object: Box<ObjectRef>, what: &'static str, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} filters, and the limit is {limit}: merge filters or select \
         fewer nodes",
        kind = object.kind, name = object.name
    )]
    TooManyFilters { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} non-terminal rules (action Count, RateLimit, Mark or Shape, or mode \
         Audit), and the limit is {limit}: remove some, enforce those in Audit, or set their whole filter's mode \
         to Audit",
        kind = object.kind, name = object.name
    )]
    TooManyContinuingRules { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} ranges of Ethernet addresses, and the limit is {limit}: \
         wildcard fewer upper bits in the masks of sourceMacs and destinationMacs",
        kind = object.kind, name = object.name
    )]
    TooManyMacRanges { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} address sets, and the limit is {limit}: merge sets with \
         spec.sets of an XdpAddressSet, or select fewer nodes",
        kind = object.kind, name = object.name
    )]
    TooManySets { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} distinct payload patterns, and the limit is {limit}: use the \
         same patterns in several rules, or select fewer nodes",
        kind = object.kind, name = object.name
    )]
    TooManyPatterns { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{name}: brings the node to {total} {what}, and the limit is {limit}: {fix}, or select fewer nodes",
        kind = object.kind, name = object.name
    )]
    TooManyPrograms {
        object: Box<ObjectRef>,
        what: &'static str,
        total: usize,
        limit: usize,
        fix: &'static str,
    },
    #[error("{kind}/{name}: a pcap expression cannot be compiled: {problem}", kind = object.kind, name = object.name)]
    Untranslatable { object: Box<ObjectRef>, problem: String },
    #[error("{kind}/{name}: {problem}", kind = object.kind, name = object.name)]
    NotOffloadable { object: Box<ObjectRef>, problem: String },
    #[error(
        "{kind}/{namespace}/{name}: brings the node to {total} load balancers, and the limit is {limit}: merge \
         load balancers or select fewer nodes",
        kind = object.kind, namespace = object.namespace, name = object.name
    )]
    TooManyBalancers { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{namespace}/{name}: brings the node to {total} counters (one per rule, per VIP, per VIP and port, and per \
         backend of each), and the limit is {limit}: use fewer addresses, ports or backends",
        kind = object.kind, namespace = object.namespace, name = object.name
    )]
    TooManyCounters { object: Box<ObjectRef>, total: usize, limit: usize },
    #[error(
        "{kind}/{namespace}/{name}: brings the node to {total} ring slots, and the limit is {limit}: lower \
         spec.hashing.slots, or use fewer addresses or ports",
        kind = object.kind, namespace = object.namespace, name = object.name
    )]
    TooManyRingSlots { object: Box<ObjectRef>, total: usize, limit: usize },
}

impl CompileError {
    /// Returns the object that caused the error.
    pub fn object(&self) -> &ObjectRef {
        match self {
            CompileError::TooManyEntries { object, .. }
            | CompileError::TooManyWide { object, .. }
            | CompileError::TooManyCombinations { object, .. }
            | CompileError::TooManyAlike { object, .. }
            | CompileError::TooInvolved { object, .. }
            | CompileError::TooManyFilters { object, .. }
            | CompileError::TooManyContinuingRules { object, .. }
            | CompileError::TooManyMacRanges { object, .. }
            | CompileError::TooManyPatterns { object, .. }
            | CompileError::NotOffloadable { object, .. }
            | CompileError::TooManyPrograms { object, .. }
            | CompileError::Untranslatable { object, .. }
            | CompileError::TooManySets { object, .. }
            | CompileError::TooManyBalancers { object, .. }
            | CompileError::TooManyCounters { object, .. }
            | CompileError::TooManyRingSlots { object, .. } => object,
        }
    }
}
