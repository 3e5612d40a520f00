//! Refuses to block the addresses of the fleet, of the operator's machine and of the user.

use std::net::IpAddr;

use anyhow::bail;
use ipnet::IpNet;
use sluice_proto::v1::AddressReport;

/// An address that the operator does not report, and the words that describe it.
type Known = (IpAddr, &'static str);

/// A policy directory is on the operator's machine, so agents reach the operator at one of this machine's addresses.
pub fn refuse_own(addresses: &[IpNet], reports: &[AddressReport], is_directory: bool) -> anyhow::Result<()> {
    let mut known: Vec<Known> = Vec::new();
    known.extend(ssh_client().map(|client| (client, "the address of this SSH session")));
    if is_directory {
        known.extend(
            interface_addresses()?.into_iter().map(|address| (address, "an address of this machine")),
        );
    }
    refuse(addresses, reports, &known)
}

fn refuse(addresses: &[IpNet], reports: &[AddressReport], known: &[Known]) -> anyhow::Result<()> {
    for (prefix, report) in addresses.iter().zip(reports) {
        let own = match known.iter().find(|(address, _)| prefix.contains(address)) {
            _ if !report.own.is_empty() => report.own.clone(),
            Some((address, words)) => format!("{address}, {words}"),
            None => continue,
        };
        bail!("{prefix} overlaps {own}, so nothing was blocked: add --force if you mean it");
    }
    Ok(())
}

/// sshd puts the client's address first in `SSH_CONNECTION`.
fn ssh_client() -> Option<IpAddr> {
    let session = std::env::var("SSH_CONNECTION").ok()?;
    Some(session.split(' ').next()?.parse::<IpAddr>().ok()?.to_canonical())
}

/// Returns the addresses of all interfaces except loopback.
#[cfg(unix)]
fn interface_addresses() -> anyhow::Result<Vec<IpAddr>> {
    use anyhow::Context;
    use nix::ifaddrs::getifaddrs;
    use nix::net::if_::InterfaceFlags;

    let found = getifaddrs().context("cannot list this machine's addresses; --force skips the check")?;
    let external = found.filter(|one| !one.flags.contains(InterfaceFlags::IFF_LOOPBACK));
    let addresses = external.filter_map(|one| {
        let address = one.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())))
    });
    Ok(addresses.collect())
}

/// No operator runs on Windows, so agents need none of its addresses.
#[cfg(windows)]
fn interface_addresses() -> anyhow::Result<Vec<IpAddr>> {
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_with_an_address_of_this_machine_is_refused() {
        let known = [(IpAddr::from([192, 0, 2, 1]), "an address of this machine")];
        let check = |prefix: &str| refuse(&[prefix.parse().unwrap()], &[AddressReport::default()], &known);
        assert!(check("192.0.2.2/32").is_ok());
        let error = check("192.0.2.0/24").unwrap_err().to_string();
        assert!(error.contains("overlaps 192.0.2.1, an address of this machine"), "{error}");
    }
}
