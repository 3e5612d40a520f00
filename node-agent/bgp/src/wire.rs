//! BGP messages, without I/O.

pub mod flow;
pub mod open;
pub mod update;

use std::fmt;
use std::net::IpAddr;

use bytes::{Bytes, BytesMut};
use rustbgpd_wire::notification::cease_subcode;
use rustbgpd_wire::{
    Afi, DecodeError, MAX_MESSAGE_LEN, Message, NotificationCode, NotificationMessage, Safi, decode_message,
    peek_message_length,
};
use sluice_plan::FlowRule;

/// An address family that the speaker can announce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Ipv4Unicast,
    Ipv6Unicast,
    Ipv4FlowSpec,
    Ipv6FlowSpec,
}

impl Family {
    /// Every session offers all families, because adding one later would need a new session.
    pub const ALL: [Self; 4] = [Self::Ipv4Unicast, Self::Ipv6Unicast, Self::Ipv4FlowSpec, Self::Ipv6FlowSpec];

    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4Unicast } else { Self::Ipv6Unicast }
    }

    pub fn of_rule(rule: &FlowRule) -> Self {
        if rule.destination.addr().is_ipv4() { Self::Ipv4FlowSpec } else { Self::Ipv6FlowSpec }
    }

    pub fn is_unicast(self) -> bool {
        matches!(self, Self::Ipv4Unicast | Self::Ipv6Unicast)
    }

    pub fn codes(self) -> (Afi, Safi) {
        match self {
            Self::Ipv4Unicast => (Afi::Ipv4, Safi::Unicast),
            Self::Ipv6Unicast => (Afi::Ipv6, Safi::Unicast),
            Self::Ipv4FlowSpec => (Afi::Ipv4, Safi::FlowSpec),
            Self::Ipv6FlowSpec => (Afi::Ipv6, Safi::FlowSpec),
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Ipv4Unicast => "IPv4 unicast",
            Self::Ipv6Unicast => "IPv6 unicast",
            Self::Ipv4FlowSpec => "IPv4 FlowSpec",
            Self::Ipv6FlowSpec => "IPv6 FlowSpec",
        })
    }
}

/// The reason for ending a healthy session.
pub enum Cease {
    Removed,
    Reconfigured,
}

impl Cease {
    pub fn notification(self) -> NotificationMessage {
        let subcode = match self {
            Self::Removed => cease_subcode::PEER_DECONFIGURED,
            Self::Reconfigured => cease_subcode::OTHER_CONFIGURATION_CHANGE,
        };
        NotificationMessage::new(NotificationCode::Cease, subcode, Bytes::new())
    }
}

/// Removes the first message from `input` if it is complete. The routes and attributes of an UPDATE are not parsed.
pub fn take_message(input: &mut BytesMut) -> Result<Option<Message>, DecodeError> {
    let Some(length) = peek_message_length(input, MAX_MESSAGE_LEN)? else { return Ok(None) };
    let length = usize::from(length);
    if input.len() < length {
        return Ok(None);
    }
    decode_message(&mut input.split_to(length).freeze(), MAX_MESSAGE_LEN).map(Some)
}
