//! The built-in failsafe exceptions that the fleet configuration can turn off.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The discriminant is the exception's bit in plans and in the kernel program, so it must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Exception {
    Arp = 0,
    Eapol = 1,
    Lacp = 2,
    Lldp = 3,
    Stp = 4,
    Isis = 5,
    Ndp = 6,
    Mld = 7,
    Igmp = 8,
    Dhcp = 9,
    Bfd = 10,
    Vrrp = 11,
    Ospf = 12,
    #[serde(rename = "ControlReplies")]
    ControlReplies = 13,
}

impl Exception {
    pub const ALL: [Exception; 14] = {
        use Exception::{
            Arp, Bfd, ControlReplies, Dhcp, Eapol, Igmp, Isis, Lacp, Lldp, Mld, Ndp, Ospf, Stp, Vrrp,
        };
        [Arp, Eapol, Lacp, Lldp, Stp, Isis, Ndp, Mld, Igmp, Dhcp, Bfd, Vrrp, Ospf, ControlReplies]
    };

    pub const fn bit(self) -> u64 {
        1 << self as u32
    }

    pub fn to_bits(exceptions: &BTreeSet<Exception>) -> u64 {
        exceptions.iter().map(|exception| exception.bit()).sum()
    }

    /// Ignores bits that belong to no exception.
    pub fn from_bits(bits: u64) -> BTreeSet<Exception> {
        Exception::ALL.into_iter().filter(|exception| bits & exception.bit() != 0).collect()
    }
}
