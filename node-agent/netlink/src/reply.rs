//! One message of the kernel's answer.

use std::io;

use netlink_packet_core::{NetlinkDeserializable, NetlinkMessage, NetlinkPayload};

/// The length of `struct nlmsghdr`.
pub(crate) const HEADER_BYTES: usize = 16;

/// A message with its header. It is not parsed yet, because the libraries reject a whole message for one unknown attribute.
#[derive(Debug)]
pub struct Reply(pub(crate) Vec<u8>);

impl Reply {
    /// Returns the bytes after the netlink header.
    pub fn payload(&self) -> &[u8] {
        self.0.get(HEADER_BYTES..).unwrap_or_default()
    }

    pub fn parse<Message: NetlinkDeserializable>(&self) -> io::Result<Message> {
        match NetlinkMessage::deserialize(&self.0).map_err(io::Error::other)?.payload {
            NetlinkPayload::InnerMessage(message) => Ok(message),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
