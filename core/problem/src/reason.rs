//! The reasons of conditions, warnings and problems.

use strum::{Display, EnumString, IntoStaticStr};

/// The names of the variants appear in statuses, Events, metrics and JSON output, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display, EnumString, IntoStaticStr)]
pub enum Reason {
    // Lints of a policy
    /// Earlier rules decide every packet that the rule matches.
    Shadowed,
    /// The rule matches everything, so later rules are never evaluated.
    MatchesEverything,
    /// No packet satisfies all fields of the rule.
    NeverMatches,
    /// The rule cannot act on some of its packets, because the failsafe passes them first.
    ShadowedByFailsafe,
    /// The rule limits packets that another one limits already, by the same key.
    OverlappingRateLimits,
    /// The default is Drop, and no rule passes some traffic that the node itself needs.
    AllowListIncomplete,
    /// The filter drops traffic between the nodes and pods of a Kubernetes cluster.
    ClusterTrafficDropped,
    /// An address set of the rule was deleted; its last contents stay active.
    SetGone,
    /// A dropping rule has `dns` and no port, so it reads every UDP payload.
    DnsWithoutPort,
    /// An interface name contains a wildcard.
    PatternInNames,
    /// The policies of one node exceed a limit of the compiler.
    ExceedsLimit,
    /// A load balancer's address is outside its pools, or conflicts with another load balancer.
    AddressRejected,
    /// A part of an address list has no effect.
    ListPartlyRead,
    /// An address set of the rule has never loaded, so it matches no address.
    SetNotLoaded,
    /// An earlier filter on the same interface gives packets of the rule the opposite verdict.
    ShadowedByFilter,
    /// A node has an allow-list, but not on all of its outward interfaces.
    InterfaceOpen,
    /// The rule drops a country or all addresses in one IP family, and the other family stays open.
    FamilyOpen,
    /// An earlier rule or `allowEstablished` of the same filter defeats the rule for some packets.
    PartlyShadowed,
    /// An outgoing rule matches the address of a container or a pod, which masquerading has already replaced.
    SourceMasqueraded,

    // Conditions that the operator sets
    /// Accepted is True: the object compiles.
    Accepted,
    /// Accepted is False: a field has a value that cannot be compiled; the message names it.
    Invalid,
    /// Accepted is False: a rule or a set names a set that is not there, or that has no contents yet.
    UnknownSet,
    /// Accepted is False: sets include each other in a cycle.
    SetCycle,
    /// Accepted is False: a list of the set has not been readable yet; the message says which and why.
    UnreadList,
    /// Accepted is True for a set: one of its lists is invalid, and its last valid contents stay active.
    LastGood,
    /// Ready is True for a set: no active filter uses it, so no node needs it.
    Unused,
    /// Accepted is False: an older load balancer has the same address and cannot share it.
    Conflict,
    /// Accepted is False: the address lies in no pool that is granted to this namespace.
    AddressNotGranted,
    /// Accepted is False: the address belongs to a node, Service, pod or failsafe entry.
    AddressInUse,
    /// Accepted is False: a static backend has the address of a pod.
    PodBackend,
    /// Accepted is False: the Service in `backends.service` does not exist, or the operator cannot read it.
    ServiceNotFound,
    /// Accepted is False: the Service in `backends.service` lacks a VIP or a port of the load balancer.
    ServiceMismatch,
    /// For a Service: its namespace has no address pool of the Service's IP family.
    NoAddressPool,
    /// For a Service: the pools of its namespace have no free address.
    PoolExhausted,
    /// For a Service: the API server rejected the write of its XdpLoadBalancer.
    WriteFailed,
    /// Ready is True and Programmed is False for a filter: its expiresAt has passed, and no node enforces it any more.
    Expired,
    /// Programmed or Ready is True.
    Programmed,
    /// A change has not reached all nodes yet, or an attach waits for the node's turn to reset its link.
    Pending,
    /// A Service's sluice.dev/Protected is False: no XdpProtection enforces its capacity.
    NoProtection,
    /// Programmed or Ready is False: the rollout has not reached all nodes yet.
    RollingOut,
    /// A user has paused the rollout, or automatic dropping.
    Paused,
    /// Programmed or Ready is False: a gate of the rollout has failed, and autoRollback is false.
    Halted,
    /// Programmed or Ready is False: this generation was rolled back, and the previous one is active again.
    RolledBack,
    /// Programmed or Ready is False: at least one node refused it; `status.nodes.failing` has the reasons.
    Rejected,
    /// Ready is False: too many nodes are unreachable.
    Unreachable,
    /// Ready is False: the node selector or the interface selection matches nothing.
    NoNodes,
    /// The nodes of a rollout's first wave reject their plan, probably because of another object.
    Blocked,
    /// Ready is False: no backend of the balancer passes its health check.
    NoHealthyBackends,
    /// Ready is False: every backend fails the checks of at least half of the nodes, so none can be taken out.
    ChecksFailing,
    /// The source lost most of its objects at once; the last good state is held until it is confirmed.
    MassDeletion,
    /// A node rejects: its kernel has no tcx, which the filter's hook needs.
    HookRefused,
    /// A node rejects: its kernel has no tcx, which marks need.
    MarksRefused,
    /// A node rejects: the filter would exceed its agent's limit of rules.
    TooManyRules,
    /// A node rejects: the filter's address sets would exceed its agent's limit of prefixes.
    TooManyPrefixes,
    /// A node has no working session with a BGP peer.
    SessionDown,
    /// A route or a FlowSpec rule is meant for a BGP peer, and no node announces it.
    NotAnnounced,
    /// A Service does not have the address of the others with its sharing key.
    NotShared,
    /// Routers are asked to drop all traffic to a VIP.
    Blackholed,
    /// A node rejects: its agent is older than the previous release, so it gets no updates.
    AgentOutdated,
    /// For one node: the object's selector does not select it.
    NotSelected,
    /// For one node: no agent has ever connected from it.
    NoAgent,
    /// For one node: it enforces an epoch that the operator's store has never committed.
    EpochAhead,
    /// For one node: it keeps objects from a lost store that have not returned.
    ObjectsKept,
    /// For one node: it could not load its stored plan after a reboot, and some of those policies have not returned.
    PlanLost,
    /// Stalled is True, or a node rejects: hardware takes VLAN tags off before XDP sees the frame.
    VlanTagsStripped,
    /// Ready is True for a node.
    Connected,
    /// Sluice was uninstalled.
    Detached,
    /// The cluster's CNI needs the hook that the policy asks for.
    CniConflict,

    // The operator's own problems
    /// Its state is close to the size that a checkpoint can have.
    NearLimit,
    /// Its state exceeds that size.
    TooLarge,
    /// It cannot write its checkpoint.
    NotSaved,
    /// A webhook has lost its last message.
    NotNotified,

    // A node's kernel and interfaces
    InterfaceMissing,
    /// An interface with Sluice's program is down or has no carrier.
    NoCarrier,
    NoEthernet,
    ForeignProgram,
    AttachRefused,
    MtuTooLarge,
    LroOn,
    NoTxQueues,
    AttachModeConflict,
    VerifierRefused,
    ProgramTooLarge,
    SelfTestFailed,
    ReadBackMismatch,
    NoPrivilege,
    BpffsMissing,
    KernelTooOld,
    KernelError,
    CounterSlotsExhausted,
    RedirectTargetMissing,
    RedirectMtuTooSmall,
    SocketMissing,
    SteeringRefused,
    ShapingRefused,
    OffloadRefused,
    EgressClosed,
    LimitRegionsExhausted,
    SetMissing,
    SetPlacesExhausted,
    InvalidPlan,
    /// A warning: mode Auto fell back to generic XDP. The message gives the cause.
    GenericFallback,
    /// A warning: mode Auto fell back to tc ingress. The message gives the cause.
    TcFallback,
    PacketsMerged,
    /// A warning: a backend cannot attach the program that lowers its MSS and holds back wrong resets.
    NoEgressProgram,
    /// A warning: the filter drops and counts correctly, but cannot mark packets on the interfaces in the message.
    MarkNotPossible,
    /// A warning: the protection samples, but cannot tell which flows the node wants.
    NoFlowEvidence,
    /// A warning: the filter's `connection` identifies flows by their remote end alone.
    CoarseFlowMatching,
    /// A warning: clients connect, but their answers to the challenges do not arrive.
    ChallengeUnanswered,
    /// A warning: a SYN flood passes, because it shares its address with clients.
    SourcesTranslated,
    /// A warning: a flood of DNS queries is not truncated, because resolvers cannot come back over TCP.
    DnsTcpUnreachable,
    /// A warning: the filter runs on a bridge, and does not see the frames that the bridge forwards.
    GuestsNotCovered,

    // Updates that an agent rejects
    InvalidUpdate,
    Unsigned,
    ForeignSigner,
    SignerExpired,
    BadSignature,
    StaleEpoch,
    OtherStore,
    HashMismatch,
    UnknownSchema,
    UnknownSection,
    UnknownResource,
    InvalidSet,
    /// The node cannot write to its disk.
    StateNotKept,
    /// The agent has rolled the plan back, because it lost contact with the operator.
    NotConfirmed,

    /// A peer of another release has sent a reason that this one lacks.
    Unknown,
}

impl Reason {
    /// Reads the name in a peer's message or in an object's condition.
    pub fn named(name: &str) -> Reason {
        name.parse().unwrap_or(Reason::Unknown)
    }

    /// Whether it says that a node gets no plans at all. The node then has a problem of its own.
    pub fn is_node_fault(self) -> bool {
        matches!(self, Reason::Unreachable | Reason::NoAgent | Reason::EpochAhead | Reason::AgentOutdated)
    }

    pub fn name(self) -> &'static str {
        self.into()
    }
}
