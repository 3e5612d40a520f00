//! The verdict for a packet, and its reasons.

use std::net::IpAddr;

use sluice_policy::{Mark, Mode, ObjectRef, VipPort};

use crate::connection::Connection;
use crate::rejection::Rejection;

/// Counter name of a filter's default action.
pub const DEFAULT_NAME: &str = "_default";
/// Counter name of a filter's action for malformed packets.
pub const MALFORMED_NAME: &str = "_malformed";
/// Counter name of packets that `allowEstablished` passes.
pub const ESTABLISHED_NAME: &str = "_established";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome<'w> {
    pub verdict: Verdict,
    /// The answer to a packet that the action Reject has dropped. The interpreter assumes that the budgets allow it.
    pub rejection: Option<Rejection>,
    pub stage: Stage,
    /// The policy that decided.
    pub policy: Option<&'w ObjectRef>,
    /// The rule that decided; `None` for a default action, for a filter's other settings and outside filters.
    pub rule: Option<&'w str>,
    /// The mode of the deciding filter, or `None` if no filter decided. Audit mode never decides; see
    /// `audited`.
    pub mode: Option<Mode>,
    /// The first entry that would have dropped the packet if it were not in Audit mode.
    pub audited: Option<DecidedBy<'w>>,
    pub malformed: bool,
    /// The mark that the rules set, regardless of the verdict. Bits outside the mask are 0 here and unchanged
    /// in the packet.
    pub mark: Mark,
    /// The reason why the failsafe passed the packet.
    pub kept: Option<FailsafeReason>,
    /// Every entry that counted the packet, in order.
    pub matched: Vec<Matched<'w>>,
    /// The backends that the ring may choose from. Empty unless the verdict is Tx.
    pub backends: Vec<IpAddr>,
    /// Set if the balancer decided.
    pub at_vip: Option<AtVip<'w>>,
}

/// The load balancer's classification of a packet to a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtVip<'w> {
    Flow {
        connection: Connection,
        port: &'w VipPort,
    },
    Ping,
    UnlistedPort,
    /// It has no ports, is malformed, or is a fragment whose first fragment was not seen.
    NoFlow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    Drop,
    Tx,
    /// A rule redirects it. The interpreter assumes that the target exists.
    Redirect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Failsafe,
    Filter,
    LoadBalancer,
    /// A filter's default action decided, or nothing did.
    Default,
    /// A filter's malformed setting decided.
    Malformed,
    /// A filter's `allowEstablished` passed the packet.
    Established,
}

/// The kinds of traffic that the failsafe protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailsafeReason {
    Arp,
    /// A heartbeat of the VIP election.
    Heartbeat,
    /// LACP and the other slow protocols.
    SlowProtocol,
    /// 802.1X, without which a switch closes the port.
    PortAuthentication,
    Lldp,
    SpanningTree,
    IsIs,
    NeighbourDiscovery,
    MulticastListener,
    Igmp,
    Dhcp,
    Bfd,
    Vrrp,
    Ospf,
    /// A reply from a known control plane or routing endpoint.
    ControlReply,
    /// An error of path MTU discovery about one of the node's connections.
    TooBig,
    /// A port of the node that stays reachable.
    Port,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecidedBy<'w> {
    pub policy: &'w ObjectRef,
    /// A rule's name, [`DEFAULT_NAME`], [`MALFORMED_NAME`] or [`ESTABLISHED_NAME`].
    pub name: &'w str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Matched<'w> {
    pub entry: DecidedBy<'w>,
    pub counted: Counted,
}

/// The outcome that a counter records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counted {
    Pass,
    Drop,
    Next,
    Audited,
    /// The rule has a non-terminal action, and evaluation continued with the next rule.
    Continue,
    Redirect,
}

impl Outcome<'_> {
    pub(crate) fn pass_by_failsafe(&mut self, reason: FailsafeReason) {
        self.stage = Stage::Failsafe;
        self.kept = Some(reason);
        self.policy = None;
        self.rule = None;
        self.mode = None;
    }

    pub(crate) fn default_pass(malformed: bool) -> Self {
        Outcome {
            verdict: Verdict::Pass,
            rejection: None,
            stage: Stage::Default,
            policy: None,
            rule: None,
            mode: None,
            audited: None,
            malformed,
            mark: Mark { value: 0, mask: 0 },
            kept: None,
            matched: Vec::new(),
            backends: Vec::new(),
            at_vip: None,
        }
    }
}
