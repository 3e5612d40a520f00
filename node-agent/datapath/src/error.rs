//! Data plane errors, each with its status condition reason and a remediation.

mod load;
mod mismatch;

use std::io;
use std::path::{Path, PathBuf};

use sluice_plan::Hook;

use crate::attached::Attached;
use crate::bpf::LinkMode;
use crate::driver_error::{Cause, DriverError};

pub use load::LoadError;
pub use mismatch::Mismatch;

/// Machine-readable reasons for status conditions.
pub mod reason {
    pub const INTERFACE_MISSING: &str = "InterfaceMissing";
    pub const NO_ETHERNET: &str = "NoEthernet";
    pub const FOREIGN_PROGRAM: &str = "ForeignProgram";
    pub const ATTACH_REFUSED: &str = "AttachRefused";
    pub const MTU_TOO_LARGE: &str = "MtuTooLarge";
    pub const LRO_ON: &str = "LroOn";
    pub const NO_TX_QUEUES: &str = "NoTxQueues";
    pub const VLAN_TAGS_STRIPPED: &str = "VlanTagsStripped";
    pub const ATTACH_MODE_CONFLICT: &str = "AttachModeConflict";
    pub const VERIFIER_REFUSED: &str = "VerifierRefused";
    pub const PROGRAM_TOO_LARGE: &str = "ProgramTooLarge";
    pub const SELF_TEST_FAILED: &str = "SelfTestFailed";
    pub const READ_BACK_MISMATCH: &str = "ReadBackMismatch";
    pub const NO_PRIVILEGE: &str = "NoPrivilege";
    pub const BPFFS_MISSING: &str = "BpffsMissing";
    pub const KERNEL_TOO_OLD: &str = "KernelTooOld";
    pub const KERNEL_ERROR: &str = "KernelError";
    pub const COUNTER_SLOTS_EXHAUSTED: &str = "CounterSlotsExhausted";
    pub const MARKS_REFUSED: &str = "MarksRefused";
    pub const HOOK_REFUSED: &str = "HookRefused";
    pub const REDIRECT_TARGET_MISSING: &str = "RedirectTargetMissing";
    pub const REDIRECT_MTU: &str = "RedirectMtuTooSmall";
    pub const SOCKET_MISSING: &str = "SocketMissing";
    pub const STEERING_REFUSED: &str = "SteeringRefused";
    pub const SHAPING_REFUSED: &str = "ShapingRefused";
    pub const OFFLOAD_REFUSED: &str = "OffloadRefused";
    pub const EGRESS_CLOSED: &str = "EgressClosed";
    pub const LIMIT_REGIONS_EXHAUSTED: &str = "LimitRegionsExhausted";
    pub const SET_MISSING: &str = "SetMissing";
    pub const SET_PLACES_EXHAUSTED: &str = "SetPlacesExhausted";
    /// Reported by the agent when the address sets do not fit its memory.
    pub const TOO_MANY_PREFIXES: &str = "TooManyPrefixes";
    pub const INVALID_PLAN: &str = "InvalidPlan";
    /// A warning: mode Auto fell back to generic XDP. The message gives the cause.
    pub const GENERIC_FALLBACK: &str = "GenericFallback";
    /// A warning: mode Auto fell back to tc ingress. The message gives the cause.
    pub const TC_FALLBACK: &str = "TcFallback";
    pub const PACKETS_MERGED: &str = "PacketsMerged";
    /// A warning: a backend cannot attach the program that lowers its MSS and holds back wrong resets.
    pub const NO_EGRESS_PROGRAM: &str = "NoEgressProgram";
    /// A warning: the filter drops and counts correctly, but cannot mark packets on the interfaces in the
    /// message.
    pub const MARK_NOT_POSSIBLE: &str = "MarkNotPossible";
    /// A warning: the protection samples, but cannot tell which flows the node wants.
    pub const NO_FLOW_EVIDENCE: &str = "NoFlowEvidence";
    /// A warning: the filter's `connection` identifies flows by their remote end alone.
    pub const COARSE_FLOW_MATCHING: &str = "CoarseFlowMatching";
    /// A warning: clients connect, but their answers to the challenges do not arrive.
    pub const CHALLENGE_UNANSWERED: &str = "ChallengeUnanswered";
    /// A warning: a SYN flood passes, because it shares its address with clients.
    pub const SOURCES_TRANSLATED: &str = "SourcesTranslated";
    /// A warning: a flood of DNS queries is not truncated, because resolvers cannot come back over TCP.
    pub const DNS_TCP_UNREACHABLE: &str = "DnsTcpUnreachable";
    /// A warning: the filter runs on a bridge, and does not see the frames that the bridge forwards.
    pub const GUESTS_NOT_COVERED: &str = "GuestsNotCovered";
    /// The attach waits for the node's turn to reset its link.
    pub const PENDING: &str = "Pending";
    /// A user has paused automatic dropping on this node.
    pub const PAUSED: &str = "Paused";
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "{} is not on a bpf file system: run `mount -t bpf bpf /sys/fs/bpf`; in a pod, set the Helm value \
         agent.mountBpffs=true, or recreate the pod after mounting", path.display()
    )]
    BpffsMissing { path: PathBuf },
    #[error(
        "Linux {release} is too old: Sluice needs 6.1 or later, so install a newer kernel, such as linux-generic-hwe-22.04 \
         on Ubuntu 22.04 (this one lacks {})",
        missing.join(", ")
    )]
    KernelTooOld { release: String, missing: Vec<&'static str> },
    #[error(
        "the kernel has no type information (/sys/kernel/btf/vmlinux), so it cannot verify Sluice's programs: use a kernel \
         built with CONFIG_DEBUG_INFO_BTF=y"
    )]
    KernelBtfMissing,
    #[error(
        "the process lacks {}: run it as root, or give it CAP_BPF, CAP_NET_ADMIN and CAP_PERFMON \
         (securityContext.capabilities.add: [BPF, NET_ADMIN, PERFMON])", missing.join(", ")
    )]
    NoPrivilege { missing: Vec<&'static str> },
    #[error("interface {interface} {}", why_missing(interface))]
    InterfaceMissing { interface: String },
    #[error("no interface of this node matches {selection}: change spec.interfaces or spec.nodeSelector")]
    NothingSelected { selection: String },
    #[error("interface {interface} waits for the node's turn, because attaching can reset its link")]
    AwaitsTurn { interface: String },
    #[error("interface {interface}: {detail}")]
    InterfaceRefused { interface: String, reason: String, detail: String },
    #[error(
        "interface {interface} carries packets without an Ethernet header (WireGuard, PPP, tun or an IP tunnel), \
         where only filters run, from Linux 6.6 on, and without Challenge, Redirect, banFor, connection, queues or \
         attach.mode Native: select the other interfaces by name"
    )]
    NoEthernet { interface: String },
    #[error(
        "interface {interface} already runs another tool's XDP program ({program}), which Sluice does not replace: \
         remove it (`ip link set dev {interface} xdp off`, for a bpf_link `bpftool link detach`, or the tool that \
         attached it) or exclude this interface"
    )]
    ForeignProgram { interface: String, program: Attached },
    #[error(
        "interface {interface} already runs libxdp's dispatcher ({program}) for the programs of another tool, which \
         Sluice does not replace: list them with `xdp-loader status {interface}` and remove them with `xdp-loader \
         unload {interface} --all`, or exclude this interface"
    )]
    Dispatcher { interface: String, program: Attached },
    #[error(
        "interface {interface} already runs a program of another Sluice on this node ({program}), which this agent \
         does not replace: stop the other agent if it still runs, then {}", removal_instructions(pins.as_deref())
    )]
    OtherSluice { interface: String, program: Attached, pins: Option<PathBuf> },
    #[error("interface {interface} rejected the XDP program in mode {mode:?}: {}", driver.describe(interface))]
    AttachRefused { interface: String, mode: LinkMode, driver: DriverError },
    #[error(
        "interface {interface} cannot run an XDP program while an upper interface (a VLAN device, bridge or bond) \
         runs one: remove the policies from the upper interface until this one is attached, or select only one of \
         the two"
    )]
    BelowProgram { interface: String },
    #[error(
        "interface {interface} is selected with attach.mode Native by {native} and with Generic by {generic}: an \
         interface has one mode; set both to the same mode, or to Auto"
    )]
    AttachModeConflict { interface: String, native: String, generic: String },
    #[error("the kernel rejected the program: {detail}")]
    VerifierRefused { detail: String },
    #[error(
        "the program for interface {interface} needs {size} {what}, and the agent's limit is {limit}: select the \
         interface with fewer filters, or use fewer kinds of fields in their rules"
    )]
    ProgramTooLarge { interface: String, what: &'static str, size: u32, limit: u32 },
    /// A new version of a filter that is active on the node cannot be loaded.
    #[error("{}; the node keeps its previous plan", problem.detail)]
    FilterRejected { problem: Problem },
    #[error("self-test on interface {interface}: {detail}; the previous plan stays active")]
    SelfTestFailed { interface: String, detail: String },
    #[error("the kernel state on {interface} does not match the plan: {}", mismatch.to_string())]
    ReadBackMismatch { interface: String, mismatch: Mismatch },
    #[error(
        "interface {interface} leads to backends but cannot transmit XDP frames, so packets to these backends are lost: \
         route the backends over a NIC, or select the receiving interfaces with an XdpFilter that has attach.mode: Generic"
    )]
    EgressClosed { interface: String },
    #[error(
        "interface {interface} is a veth whose peer has GRO off and discards XDP frames, so packets to backends are lost: run \
         `ethtool -K PEER gro on tx off` for the other end, or use a Service, which needs no tunnel"
    )]
    PeerDiscards { interface: String },
    #[error(
        "{wanted} counter slots are needed, and the limit per node is {}: use fewer rules, ports or backends on \
         the node",
        sluice_abi::MAX_SLOTS
    )]
    CounterSlotsExhausted { wanted: usize },
    #[error(
        "{wanted} rate-limit rules are needed, including those of an older plan that an interface still runs, and \
         the limit per node is {}: use fewer rate limits, or fix that interface",
        sluice_abi::LIMIT_REGIONS
    )]
    LimitRegionsExhausted { wanted: usize },
    #[error(
        "interface {interface} rejected the program that marks packets ({source}): action Mark needs tcx (Linux \
         6.6 or later); remove the Mark rules, or select other nodes"
    )]
    MarksRefused { interface: String, source: io::Error },
    #[error(
        "interface {interface} rejected the program at {hook:?} ({source}): attach.hook TcIngress and TcEgress \
         need tcx (Linux 6.6 or later); use hook Xdp, or select other nodes"
    )]
    HookRefused { interface: String, hook: Hook, source: io::Error },
    #[error(
        "the plan's address set {name} is not on this node; the plan is not applied until the operator sends the \
         set"
    )]
    SetMissing { name: String },
    #[error(
        "{wanted} address sets are needed, including those of an older plan that an interface still runs, and the \
         limit per node is {}: use fewer sets, or fix that interface",
        sluice_abi::SET_PLACES
    )]
    SetPlacesExhausted { wanted: usize },
    #[error("the plan is invalid: {table}: {detail}; the agent waits for a new plan from the operator")]
    InvalidPlan { table: &'static str, detail: String },
    #[error("{what} failed: {source}")]
    Kernel { what: String, source: io::Error },
}

impl Error {
    /// Returns a constant from [`reason`], or the reason of the preflight check that rejected the interface.
    pub fn reason(&self) -> &str {
        match self {
            Error::BpffsMissing { .. } => reason::BPFFS_MISSING,
            Error::KernelTooOld { .. } | Error::KernelBtfMissing => reason::KERNEL_TOO_OLD,
            Error::NoPrivilege { .. } => reason::NO_PRIVILEGE,
            Error::InterfaceMissing { .. } | Error::NothingSelected { .. } => reason::INTERFACE_MISSING,
            Error::InterfaceRefused { reason, .. } => reason,
            Error::AwaitsTurn { .. } => reason::PENDING,
            Error::NoEthernet { .. } => reason::NO_ETHERNET,
            Error::ForeignProgram { .. } | Error::Dispatcher { .. } | Error::OtherSluice { .. } => {
                reason::FOREIGN_PROGRAM
            }
            Error::AttachRefused { driver, .. } => match driver.cause() {
                Cause::Mtu => reason::MTU_TOO_LARGE,
                Cause::Lro => reason::LRO_ON,
                Cause::Queues => reason::NO_TX_QUEUES,
                Cause::NoNativeXdp | Cause::Other => reason::ATTACH_REFUSED,
            },
            Error::BelowProgram { .. } => reason::ATTACH_REFUSED,
            Error::AttachModeConflict { .. } => reason::ATTACH_MODE_CONFLICT,
            Error::VerifierRefused { .. } => reason::VERIFIER_REFUSED,
            Error::ProgramTooLarge { .. } => reason::PROGRAM_TOO_LARGE,
            Error::FilterRejected { problem } => &problem.reason,
            Error::SelfTestFailed { .. } => reason::SELF_TEST_FAILED,
            Error::ReadBackMismatch { .. } => reason::READ_BACK_MISMATCH,
            Error::EgressClosed { .. } | Error::PeerDiscards { .. } => reason::EGRESS_CLOSED,
            Error::CounterSlotsExhausted { .. } => reason::COUNTER_SLOTS_EXHAUSTED,
            Error::LimitRegionsExhausted { .. } => reason::LIMIT_REGIONS_EXHAUSTED,
            Error::SetMissing { .. } => reason::SET_MISSING,
            Error::SetPlacesExhausted { .. } => reason::SET_PLACES_EXHAUSTED,
            Error::MarksRefused { .. } => reason::MARKS_REFUSED,
            Error::HookRefused { .. } => reason::HOOK_REFUSED,
            Error::InvalidPlan { .. } => reason::INVALID_PLAN,
            Error::Kernel { .. } => reason::KERNEL_ERROR,
        }
    }
}

/// A condition's reason and its message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub reason: String,
    pub detail: String,
    /// The uid of the policy for which a whole plan is rejected.
    pub policy: Option<String>,
}

impl Problem {
    pub fn new(reason: &str, detail: String) -> Problem {
        Problem { reason: reason.into(), detail, policy: None }
    }
}

impl From<&Error> for Problem {
    fn from(error: &Error) -> Problem {
        let policy =
            if let Error::FilterRejected { problem } = error { problem.policy.clone() } else { None };
        Problem { policy, ..Problem::new(error.reason(), error.to_string()) }
    }
}

impl From<LoadError> for Error {
    fn from(error: LoadError) -> Error {
        match error {
            LoadError::Plan { table, problem } => Error::InvalidPlan { table, detail: problem },
            LoadError::Map { name, action, source } => {
                Error::Kernel { what: format!("{action} map {name}"), source }
            }
            other => Error::VerifierRefused { detail: join_causes(&other) },
        }
    }
}

/// Joins an error and its causes. Truncates long text at the start, because a verifier log ends with the
/// reason.
fn join_causes(error: &dyn std::error::Error) -> String {
    const MAX_CHARACTERS: usize = 600;
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    let text = causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
    match text.char_indices().rev().nth(MAX_CHARACTERS) {
        Some((start, _)) => format!("… {}", &text[start..]),
        None => text,
    }
}

/// Names the call that an I/O error came from.
pub(crate) trait Context<T> {
    fn context(self, what: impl FnOnce() -> String) -> Result<T>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, what: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::Kernel { what: what(), source })
    }
}

/// Returns instructions for removing the program of another Sluice installation.
fn removal_instructions(pins: Option<&Path>) -> String {
    match pins {
        Some(pins) => format!("run `rm -r {}`", pins.display()),
        None => "find the link with `bpftool link` and remove it with `bpftool link detach id ID`".into(),
    }
}

fn why_missing(interface: &str) -> &'static str {
    match interface {
        "lo" => "needs no rule, because Sluice never filters loopback: remove it from spec.interfaces",
        _ => "does not exist on this node: create it, or change spec.interfaces",
    }
}

#[cfg(test)]
mod tests {
    use super::reason;

    #[test]
    fn user_fixable_reasons_are_documented() {
        let page = include_str!("../../../docs/operations/troubleshooting.md");
        for reason in [
            reason::INTERFACE_MISSING,
            reason::NO_ETHERNET,
            reason::FOREIGN_PROGRAM,
            reason::ATTACH_REFUSED,
            reason::MTU_TOO_LARGE,
            reason::LRO_ON,
            reason::NO_TX_QUEUES,
            reason::VLAN_TAGS_STRIPPED,
            reason::ATTACH_MODE_CONFLICT,
            reason::PROGRAM_TOO_LARGE,
            reason::BPFFS_MISSING,
            reason::COUNTER_SLOTS_EXHAUSTED,
            reason::LIMIT_REGIONS_EXHAUSTED,
            reason::SET_PLACES_EXHAUSTED,
            reason::MARKS_REFUSED,
            reason::HOOK_REFUSED,
            reason::EGRESS_CLOSED,
            reason::GENERIC_FALLBACK,
            reason::TC_FALLBACK,
            reason::PACKETS_MERGED,
            reason::NO_EGRESS_PROGRAM,
            reason::MARK_NOT_POSSIBLE,
            reason::NO_FLOW_EVIDENCE,
            reason::PAUSED,
            reason::CHALLENGE_UNANSWERED,
            reason::SOURCES_TRANSLATED,
            reason::DNS_TCP_UNREACHABLE,
        ] {
            assert!(page.contains(&format!("| `…{reason}: ")), "{reason} has no row there");
        }
    }
}
