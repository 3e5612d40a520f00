//! The reasons for which a session fails, with the text for the status and the NOTIFICATION for the peer.

use bytes::Bytes;
use rustbgpd_wire::notification::{cease_subcode, description, extract_shutdown_communication, open_subcode};
use rustbgpd_wire::{DecodeError, Message, NotificationCode as Code, NotificationMessage};

const NO_SUBCODE: u8 = 0;

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(
        "cannot connect: {0}; check spec.address, and set spec.multihop if the router is not on the node's subnet"
    )]
    Connect(std::io::Error),
    #[error("cannot connect from {0}: {1}; check spec.sourceAddress")]
    Source(std::net::IpAddr, std::io::Error),
    #[error(
        "the router refused the connection; check spec.address and that the router accepts BGP connections"
    )]
    Refused,
    #[error(
        "the connection timed out, probably because of a wrong password; check that spec.passwordSecret holds the \
         router's password, then check spec.address, spec.multihop and firewalls"
    )]
    TimeoutWithPassword,
    #[error(
        "the connection timed out; set spec.passwordSecret if the router requires a password, and check \
         spec.address, spec.multihop and firewalls"
    )]
    TimeoutWithoutPassword,
    #[error("the password must have 1 to 80 bytes; correct the Secret that spec.passwordSecret names")]
    PasswordLength,
    #[error(
        "the kernel rejected the password: {0}; spec.passwordSecret needs a kernel with CONFIG_TCP_MD5SIG"
    )]
    Md5(nix::Error),
    #[error(
        "the router closed the connection during the handshake; check that it lists this node as a neighbour with \
         the AS number in spec.localAsn, and that no other program on the node peers with it; after a failed session, a router may also \
         reject connections for a minute"
    )]
    Rejected,
    #[error(
        "the router accepted the connection but did not complete the handshake; check spec.address and the router's log"
    )]
    HandshakeTimeout,
    #[error("the router has AS number {actual}, but spec.asn is {expected}; correct spec.asn")]
    WrongAsn { expected: u32, actual: u32 },
    #[error("the router's ID is zero or the same as this node's; give the router a unique ID")]
    BadIdentifier,
    #[error("the router offers a hold time below 3 seconds; raise it on the router")]
    BadHoldTime,
    /// The code, the subcode and the shutdown message (RFC 9003), which may be empty.
    #[error("the router ended the session: {}{}; {}", description(*.0, *.1), quoted(.2), advice(*.0, *.1))]
    Notified(Code, u8, String),
    #[error("the router sent a malformed message; check that spec.address is a BGP router")]
    Malformed(#[source] DecodeError),
    #[error("the router sent a message out of order; check the router's log")]
    OutOfOrder,
    #[error("the connection to the router was closed; check the router's log")]
    Closed,
    #[error("the router sent nothing within the hold time; check the router and the link to it")]
    HoldTimer,
    #[error("BFD lost contact with the router; check the link, or raise spec.bfd.interval")]
    BfdDown,
}

impl Failure {
    /// Returns true if announcing the same routes again would probably end the next session too.
    pub fn is_caused_by_routes(&self) -> bool {
        matches!(
            self,
            Self::Notified(Code::UpdateMessage, ..)
                | Self::Notified(Code::Cease, cease_subcode::MAX_PREFIXES, _)
        )
    }

    /// Classifies a message that the session's state does not allow.
    pub fn from_message(message: Message) -> Self {
        match message {
            Message::Notification(notification) => {
                let text = extract_shutdown_communication(&notification).ok().flatten().unwrap_or_default();
                Self::Notified(notification.code, notification.subcode, text.to_owned())
            }
            _ => Self::OutOfOrder,
        }
    }

    /// Returns true if the router turned the connection away without a reason.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Refused
                | Self::Rejected
                | Self::Notified(Code::Cease, cease_subcode::CONNECTION_REJECTED, _)
        )
    }

    /// Returns true if either side sent a NOTIFICATION.
    pub fn is_protocol_error(&self) -> bool {
        matches!(self, Self::Notified(..)) || self.notification().is_some()
    }

    pub fn notification(&self) -> Option<NotificationMessage> {
        let (code, subcode) = match self {
            Self::Malformed(error) => {
                let (code, subcode, data) = error.to_notification();
                return Some(NotificationMessage::new(code, subcode, data));
            }
            Self::WrongAsn { .. } => (Code::OpenMessage, open_subcode::BAD_PEER_AS),
            Self::BadIdentifier => (Code::OpenMessage, open_subcode::BAD_BGP_IDENTIFIER),
            Self::BadHoldTime => (Code::OpenMessage, open_subcode::UNACCEPTABLE_HOLD_TIME),
            Self::OutOfOrder => (Code::FsmError, NO_SUBCODE),
            Self::HoldTimer => (Code::HoldTimerExpired, NO_SUBCODE),
            Self::BfdDown => (Code::Cease, cease_subcode::BFD_DOWN),
            _ => return None,
        };
        Some(NotificationMessage::new(code, subcode, Bytes::new()))
    }
}

/// Escapes control characters, because the router's text reaches logs and terminals.
fn quoted(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(", with the message {text:?}") }
}

fn advice(code: Code, subcode: u8) -> &'static str {
    match (code, subcode) {
        (Code::OpenMessage, open_subcode::BAD_PEER_AS) => {
            "set spec.localAsn to the AS number that the router expects of this node"
        }
        (Code::OpenMessage, open_subcode::UNACCEPTABLE_HOLD_TIME) => {
            "raise spec.holdTime to the router's minimum"
        }
        (Code::HoldTimerExpired, _) => "check the link, or raise spec.holdTime",
        (Code::Cease, cease_subcode::BFD_DOWN) => "check the link, or raise spec.bfd.interval",
        (Code::Cease, cease_subcode::MAX_PREFIXES) => {
            "raise the router's prefix limit for this node, and write its limit for FlowSpec in spec.flowSpec.maxRoutes"
        }
        (Code::Cease, cease_subcode::CONNECTION_COLLISION_RESOLUTION) => {
            "check that no other program on the node peers with the router"
        }
        _ => "check the router's log",
    }
}
