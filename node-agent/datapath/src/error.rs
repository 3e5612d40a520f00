//! Data plane errors, each with its status condition reason and a remediation.

mod load;
mod mismatch;

use std::io;
use std::path::{Path, PathBuf};

use sluice_plan::Hook;
use sluice_problem::{Problem, Reason};

use crate::attached::Attached;
use crate::bpf::LinkMode;
use crate::driver_error::{Cause, DriverError};

pub use load::LoadError;
pub use mismatch::Mismatch;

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
    #[error("interface {interface}: {}", problem.message)]
    InterfaceRefused { interface: String, problem: Problem },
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
    #[error("{}", problem.message)]
    FilterRejected { uid: String, problem: Problem },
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
    pub fn reason(&self) -> Reason {
        match self {
            Error::BpffsMissing { .. } => Reason::BpffsMissing,
            Error::KernelTooOld { .. } | Error::KernelBtfMissing => Reason::KernelTooOld,
            Error::NoPrivilege { .. } => Reason::NoPrivilege,
            Error::InterfaceMissing { .. } | Error::NothingSelected { .. } => Reason::InterfaceMissing,
            Error::InterfaceRefused { problem, .. } | Error::FilterRejected { problem, .. } => problem.reason,
            Error::AwaitsTurn { .. } => Reason::Pending,
            Error::NoEthernet { .. } => Reason::NoEthernet,
            Error::ForeignProgram { .. } | Error::Dispatcher { .. } | Error::OtherSluice { .. } => {
                Reason::ForeignProgram
            }
            Error::AttachRefused { driver, .. } => match driver.cause() {
                Cause::Mtu => Reason::MtuTooLarge,
                Cause::Lro => Reason::LroOn,
                Cause::Queues => Reason::NoTxQueues,
                Cause::NoNativeXdp | Cause::Other => Reason::AttachRefused,
            },
            Error::BelowProgram { .. } => Reason::AttachRefused,
            Error::AttachModeConflict { .. } => Reason::AttachModeConflict,
            Error::VerifierRefused { .. } => Reason::VerifierRefused,
            Error::ProgramTooLarge { .. } => Reason::ProgramTooLarge,

            Error::SelfTestFailed { .. } => Reason::SelfTestFailed,
            Error::ReadBackMismatch { .. } => Reason::ReadBackMismatch,
            Error::EgressClosed { .. } | Error::PeerDiscards { .. } => Reason::EgressClosed,
            Error::CounterSlotsExhausted { .. } => Reason::CounterSlotsExhausted,
            Error::LimitRegionsExhausted { .. } => Reason::LimitRegionsExhausted,
            Error::SetMissing { .. } => Reason::SetMissing,
            Error::SetPlacesExhausted { .. } => Reason::SetPlacesExhausted,
            Error::MarksRefused { .. } => Reason::MarksRefused,
            Error::HookRefused { .. } => Reason::HookRefused,
            Error::InvalidPlan { .. } => Reason::InvalidPlan,
            Error::Kernel { .. } => Reason::KernelError,
        }
    }
}

impl From<&Error> for Problem {
    fn from(error: &Error) -> Problem {
        Problem::new(error.reason(), error.to_string())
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

    use sluice_problem::Reason;

    #[test]
    fn user_fixable_reasons_are_documented() {
        let page = include_str!("../../../docs/operations/troubleshooting.md");
        for reason in [
            Reason::InterfaceMissing,
            Reason::NoEthernet,
            Reason::ForeignProgram,
            Reason::AttachRefused,
            Reason::MtuTooLarge,
            Reason::LroOn,
            Reason::NoTxQueues,
            Reason::VlanTagsStripped,
            Reason::AttachModeConflict,
            Reason::ProgramTooLarge,
            Reason::BpffsMissing,
            Reason::CounterSlotsExhausted,
            Reason::LimitRegionsExhausted,
            Reason::SetPlacesExhausted,
            Reason::MarksRefused,
            Reason::HookRefused,
            Reason::EgressClosed,
            Reason::GenericFallback,
            Reason::TcFallback,
            Reason::PacketsMerged,
            Reason::NoEgressProgram,
            Reason::MarkNotPossible,
            Reason::NoFlowEvidence,
            Reason::Paused,
            Reason::ChallengeUnanswered,
            Reason::SourcesTranslated,
            Reason::DnsTcpUnreachable,
        ] {
            assert!(page.contains(&format!("| `…{reason}: ")), "{reason} has no row there");
        }
    }
}
