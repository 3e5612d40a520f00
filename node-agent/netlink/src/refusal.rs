//! The kernel's error number and text (extended acknowledgement).

use std::{fmt, io};

use netlink_packet_core::{NLMSG_ERROR, NlasIterator};

use crate::reply::HEADER_BYTES;

const NLMSGERR_ATTR_MSG: u16 = 1;

/// The kernel's answer to a request that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub errno: i32,
    /// The kernel's text, without its final full stop. Many drivers give none.
    pub reason: Option<String>,
}

impl Refusal {
    /// Reads the `NLMSG_ERROR` or `NLMSG_DONE` that ends an answer. Returns `None` if it reports success.
    pub(crate) fn parse(message_type: u16, payload: &[u8]) -> Option<Refusal> {
        let (code, rest) = payload.split_first_chunk()?;
        let code = i32::from_ne_bytes(*code);
        if code >= 0 {
            return None;
        }
        // Only an `NLMSG_ERROR` echoes the request's header.
        let attributes = if message_type == NLMSG_ERROR { rest.get(HEADER_BYTES..) } else { Some(rest) };
        Some(Refusal { errno: code.saturating_neg(), reason: attributes.and_then(reason) })
    }
}

fn reason(attributes: &[u8]) -> Option<String> {
    let mut attributes = NlasIterator::new(attributes).map_while(Result::ok);
    let attribute = attributes.find(|attribute| attribute.kind() == NLMSGERR_ATTR_MSG)?;
    let text = String::from_utf8_lossy(attribute.value()).replace(char::is_control, "");
    Some(text.trim_end_matches('.').to_owned())
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reason {
            Some(reason) => write!(formatter, "{reason} (os error {})", self.errno),
            None => write!(formatter, "{}", io::Error::from_raw_os_error(self.errno)),
        }
    }
}

/// Keeps only the error number, so that a caller can match it.
impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> io::Error {
        io::Error::from_raw_os_error(refusal.errno)
    }
}

#[cfg(test)]
mod tests {
    use netlink_packet_core::{NLA_HEADER_SIZE, NLMSG_DONE};

    use super::*;

    #[test]
    fn the_reason_is_read_after_a_request_and_after_a_dump() {
        let text = b"MTU too large.\n\0";
        let length = (NLA_HEADER_SIZE + text.len()) as u16;
        let attribute = [&length.to_ne_bytes()[..], &NLMSGERR_ATTR_MSG.to_ne_bytes(), text].concat();
        let code = (-libc::EINVAL).to_ne_bytes();
        let expected = Some(Refusal { errno: libc::EINVAL, reason: Some("MTU too large".to_owned()) });

        let after_request = [&code[..], &[0; HEADER_BYTES], &attribute].concat();
        assert_eq!(Refusal::parse(NLMSG_ERROR, &after_request), expected);
        let after_dump = [&code[..], &attribute].concat();
        assert_eq!(Refusal::parse(NLMSG_DONE, &after_dump), expected);
    }
}
