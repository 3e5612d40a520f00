//! The defences that a node may arm by itself. The fields are encoded by position in the plan section `standby/1`.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The settings of one XdpProtection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// The protection's uid.
    pub protection: String,
    pub defences: Vec<StandbyDefence>,
    /// Empty means every destination.
    pub targets: Vec<IpNet>,
    /// A flood exceeds one of these two rates on this node.
    pub packets_per_second: u64,
    pub bits_per_second: u64,
    pub hold_down_ms: u64,
    pub never_drop: Vec<IpNet>,
    /// Names of the plan's address sets whose members no rule drops.
    pub exempt_sets: Vec<String>,
    pub rejections: Vec<Rejection>,
    /// The node's own budget. The leader may get fewer of these samples.
    pub samples_per_second: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StandbyDefence {
    SynChallenge,
    OutOfStateTcp,
    UnrequestedUdp,
    NoReceiver,
    EchoLimit,
}

impl StandbyDefence {
    pub const ALL: [StandbyDefence; 5] = [
        StandbyDefence::SynChallenge,
        StandbyDefence::OutOfStateTcp,
        StandbyDefence::UnrequestedUdp,
        StandbyDefence::NoReceiver,
        StandbyDefence::EchoLimit,
    ];

    /// Returns the name of the protection's counter for the packets that this defence drops.
    pub const fn counter(self) -> &'static str {
        match self {
            StandbyDefence::SynChallenge => "syn-challenge",
            StandbyDefence::OutOfStateTcp => "out-of-state-tcp",
            StandbyDefence::UnrequestedUdp => "unrequested-udp",
            StandbyDefence::NoReceiver => "no-receiver",
            StandbyDefence::EchoLimit => "echo-limit",
        }
    }
}

/// Traffic whose mitigation a user has rejected. The node arms no rule against it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    pub target: IpNet,
    /// `None` means any, here and for the port.
    pub protocol: Option<u8>,
    pub destination_port: Option<u16>,
}
