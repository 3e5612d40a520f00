//! Refuses to block the addresses of the fleet, of the operator's machine and of the user.

use std::net::IpAddr;

use anyhow::bail;
use ipnet::IpNet;
use sluice_proto::v1::AddressReport;

/// An address that the operator does not report, and its description.
type LocalAddress = (IpAddr, &'static str);

/// Fails if one of `addresses` overlaps an own address. With `is_directory`, this machine's addresses count too.
///
/// A policy directory is on the operator's machine, so agents reach the operator at one of this machine's addresses.
pub fn refuse_own(addresses: &[IpNet], reports: &[AddressReport], is_directory: bool) -> anyhow::Result<()> {
    let mut local_addresses: Vec<LocalAddress> = Vec::new();
    if let Some(client) = ssh_client() {
        local_addresses.push((client, "the address of this SSH session"));
    }
    if is_directory {
        for address in interface_addresses()? {
            local_addresses.push((address, "an address of this machine"));
        }
    }
    refuse(addresses, reports, &local_addresses)
}

fn refuse(
    addresses: &[IpNet],
    reports: &[AddressReport],
    local_addresses: &[LocalAddress],
) -> anyhow::Result<()> {
    for (prefix, report) in addresses.iter().zip(reports) {
        let overlap = if !report.own.is_empty() {
            report.own.clone()
        } else if let Some((address, description)) =
            local_addresses.iter().find(|(address, _)| prefix.contains(address))
        {
            format!("{address}, {description}")
        } else {
            continue;
        };
        bail!("{prefix} overlaps {overlap}, so nothing was blocked: add --force if you mean it");
    }
    Ok(())
}

/// sshd puts the client's address first in `SSH_CONNECTION`.
fn ssh_client() -> Option<IpAddr> {
    let session = std::env::var("SSH_CONNECTION").ok()?;
    let client: IpAddr = session.split(' ').next()?.parse().ok()?;
    Some(client.to_canonical())
}

/// Returns the addresses of all interfaces except loopback.
#[cfg(unix)]
fn interface_addresses() -> anyhow::Result<Vec<IpAddr>> {
    use anyhow::Context;
    use nix::ifaddrs::getifaddrs;
    use nix::net::if_::InterfaceFlags;

    let interfaces = getifaddrs().context("cannot list this machine's addresses; --force skips the check")?;
    let mut addresses = Vec::new();
    for interface in interfaces {
        if interface.flags.contains(InterfaceFlags::IFF_LOOPBACK) {
            continue;
        }
        let Some(address) = interface.address else { continue };
        if let Some(v4) = address.as_sockaddr_in() {
            addresses.push(IpAddr::from(v4.ip()));
        } else if let Some(v6) = address.as_sockaddr_in6() {
            addresses.push(IpAddr::from(v6.ip()));
        }
    }
    Ok(addresses)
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
