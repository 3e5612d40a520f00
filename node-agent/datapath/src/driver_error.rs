//! Retrieves the NIC driver's reason for rejecting an XDP program.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkAttribute, LinkMessage, LinkXdp};
use sluice_netlink::{Answer, NETLINK_ROUTE, NO_FLAGS, Socket};

use crate::bpf::LinkMode;

pub const NO_NATIVE_XDP: &str = "the driver has no native XDP, so only generic mode works";

/// `XDP_FLAGS_UPDATE_IF_NOEXIST`: the request cannot displace another program.
const IF_NONE_ATTACHED: u32 = 1;
/// `XDP_FLAGS_REPLACE`: the request applies only to the expected program.
const IF_EXPECTED: u32 = 16;
/// The descriptor that detaches the program.
const NO_PROGRAM: i32 = -1;

/// An attach that failed.
#[derive(Debug)]
pub struct DriverError {
    source: io::Error,
    /// The netlink extended ack, if the driver sets one.
    text: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    NoNativeXdp,
    Mtu,
    Lro,
    Queues,
    Other,
}

impl DriverError {
    /// Adds the driver's text to the error of a failed `BPF_LINK_CREATE`. bpf(2) returns only a number, so this repeats the
    /// attach over netlink.
    pub(crate) fn ask(
        source: io::Error,
        program: BorrowedFd<'_>,
        ifindex: u32,
        mode: LinkMode,
    ) -> DriverError {
        let fd = program.as_raw_fd();
        let flags = mode.flags();
        let text = match set_xdp(ifindex, vec![LinkXdp::Fd(fd), LinkXdp::Flags(flags | IF_NONE_ATTACHED)]) {
            Ok(Err(refusal)) => refusal.reason,
            Ok(Ok(())) => {
                // The driver accepted the second attempt. Only a link may hold the program, so detach it for the next retry.
                let expected = LinkXdp::ExpectedFd(fd.cast_unsigned());
                let detached = set_xdp(
                    ifindex,
                    vec![LinkXdp::Fd(NO_PROGRAM), expected, LinkXdp::Flags(flags | IF_EXPECTED)],
                );
                if !matches!(detached, Ok(Ok(()))) {
                    tracing::error!(ifindex, "an XDP program attached over netlink could not be detached");
                }
                None
            }
            Err(_) => None,
        };
        DriverError { source, text }
    }

    pub fn cause(&self) -> Cause {
        let Some(text) = self.text.as_deref().map(str::to_lowercase) else {
            return if self.source.raw_os_error() == Some(libc::ERANGE) { Cause::Mtu } else { Cause::Other };
        };
        let words = || text.split(|letter: char| !letter.is_alphanumeric());
        let has_word = |wanted: &str| words().any(|word| word == wanted);
        if text.contains("does not support xdp") {
            Cause::NoNativeXdp
        } else if has_word("mtu") {
            Cause::Mtu
        } else if has_word("lro") {
            Cause::Lro
        } else if ["queue", "queues", "channel", "channels", "rings"].into_iter().any(has_word) {
            Cause::Queues
        } else {
            Cause::Other
        }
    }

    /// Returns the driver's error message, followed by the fix.
    pub fn describe(&self, interface: &str) -> String {
        let problem = match &self.text {
            Some(text) => format!("the kernel reports \"{text}\""),
            None => {
                format!("{}; the driver gave no reason, but the kernel log (dmesg) may have one", self.source)
            }
        };
        match self.cause() {
            Cause::NoNativeXdp => {
                format!("{problem}; {NO_NATIVE_XDP}")
            }
            Cause::Mtu => format!("{problem}; lower the MTU with `ip link set dev {interface} mtu BYTES`"),
            Cause::Lro => format!("{problem}; run `ethtool -K {interface} lro off`"),
            Cause::Queues => {
                format!(
                    "{problem}; change the number of channels with `ethtool -L {interface} combined COUNT`"
                )
            }
            Cause::Other => problem,
        }
    }
}

fn set_xdp(ifindex: u32, attributes: Vec<LinkXdp>) -> io::Result<Answer<()>> {
    let mut link = LinkMessage::default();
    link.header.index = ifindex;
    link.attributes.push(LinkAttribute::Xdp(attributes));
    let answer = Socket::open(NETLINK_ROUTE)?.request(RouteNetlinkMessage::SetLink(link), NO_FLAGS)?;
    Ok(answer.map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: i32, text: Option<&str>) -> DriverError {
        DriverError { source: io::Error::from_raw_os_error(code), text: text.map(str::to_owned) }
    }

    #[test]
    fn the_cause_follows_the_drivers_text_and_not_its_error_number() {
        for (code, text, expected) in [
            (libc::EOPNOTSUPP, "Underlying driver does not support XDP in native mode", Cause::NoNativeXdp),
            (libc::EINVAL, "virtio_net: MTU too large to enable XDP", Cause::Mtu),
            (libc::EOPNOTSUPP, "XDP does not support LRO", Cause::Lro),
            (libc::EINVAL, "ena: there is no enough space for allocating XDP queues", Cause::Queues),
            (
                libc::EOPNOTSUPP,
                "virtio_net: Can't set XDP while host is implementing GRO_HW/CSUM",
                Cause::Other,
            ),
        ] {
            let error = error(code, Some(text));
            assert_eq!(error.cause(), expected, "{text}");
            assert!(error.describe("eth0").contains(text));
        }
    }

    #[test]
    fn no_cause_is_guessed_without_a_driver_message() {
        let silent = error(libc::EINVAL, None);
        assert_eq!(silent.cause(), Cause::Other);
        assert!(silent.describe("eth0").ends_with("the kernel log (dmesg) may have one"));
        assert_eq!(error(libc::ERANGE, None).cause(), Cause::Mtu);
    }
}
