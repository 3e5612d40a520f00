//! Errors with the kernel's own reason and the fix.

use std::io;

use sluice_netlink::Refusal;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the qdisc {kind} {handle:x}: belongs to another owner, and Sluice does not replace it; remove it with \
         `tc qdisc del dev {interface} root`, or shape on another interface"
    )]
    ForeignQdisc { interface: String, kind: String, handle: u16 },
    #[error("cannot offload the rules: {refusal}; {}", offload_fix(.interface, .refusal))]
    Offload { interface: String, refusal: Refusal },
    #[error("cannot {action}: {refusal}{}", fix(.refusal, .modules))]
    Kernel {
        action: &'static str,
        /// The kernel modules that the action needs.
        modules: &'static str,
        refusal: Refusal,
    },
    #[error("the rules use more EtherTypes than there are free tc priorities; list fewer etherTypes")]
    NoFreePriority,
    #[error("the shaping class {minor} is invalid: give each class a unique number and a rate, both above 0")]
    InvalidClass { minor: u16 },
    #[error("the netlink socket for tc failed: {0}")]
    Socket(#[from] io::Error),
}

impl Error {
    /// Returns the error of an action that needs no further kernel module.
    pub(crate) fn refused(action: &'static str, refusal: Refusal) -> Error {
        Error::Kernel { action, modules: "", refusal }
    }
}

fn offload_fix(interface: &str, refusal: &Refusal) -> String {
    let is_disabled = refusal.reason.as_ref().is_none_or(|reason| reason.contains("offload is disabled"));
    match refusal.errno {
        libc::EOPNOTSUPP if is_disabled => format!(
            "run `ethtool -K {interface} hw-tc-offload on` if the NIC supports it, or use another attach.mode"
        ),
        libc::ENOSPC | libc::ENOMEM => "offload fewer rules, or use another attach.mode".to_owned(),
        _ => "remove the fields that the driver does not support, or use another attach.mode".to_owned(),
    }
}

fn fix(refusal: &Refusal, modules: &str) -> String {
    match refusal.errno {
        libc::EPERM => "; give the agent the capability NET_ADMIN".to_owned(),
        libc::ENOENT if !modules.is_empty() => format!("; run `modprobe -a {modules}` on the node"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offload(errno: i32, reason: Option<&str>) -> String {
        let refusal = Refusal { errno, reason: reason.map(str::to_owned) };
        Error::Offload { interface: "eth3".to_owned(), refusal }.to_string()
    }

    #[test]
    fn offload_errors_give_the_drivers_reason_and_a_matching_fix() {
        let disabled = offload(libc::EOPNOTSUPP, Some("TC offload is disabled on net device"));
        assert!(disabled.contains("disabled on net device") && disabled.contains("-K eth3 hw-tc-offload on"));
        let key = offload(libc::EOPNOTSUPP, Some("Unsupported key"));
        assert!(key.contains("Unsupported key") && key.contains("remove the fields"), "{key}");
        let full = offload(libc::ENOSPC, None);
        assert!(full.contains("os error 28") && full.contains("fewer rules"), "{full}");
    }
}
