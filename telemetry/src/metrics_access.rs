//! Decides who may read `/metrics`, which names policies, namespaces and VIPs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use http::StatusCode;
use ipnet::IpNet;

/// The networks that no stranger on the internet can connect from: loopback, RFC 1918, the shared range of RFC 6598 that VPNs and
/// pod networks use, link-local and unique local addresses.
const PRIVATE_NETWORKS: [IpNet; 9] = [
    ipv4(127, 0, 8),
    ipv4(10, 0, 8),
    ipv4(172, 16, 12),
    ipv4(192, 168, 16),
    ipv4(100, 64, 10),
    ipv4(169, 254, 16),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    ipv6(0xfe80, 10),
    ipv6(0xfc00, 7),
];

const fn ipv4(first: u8, second: u8, length: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(first, second, 0, 0)), length)
}

const fn ipv6(first: u16, length: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0)), length)
}

/// Whether the whole prefix may read metrics without any setting.
pub fn is_private(prefix: IpNet) -> bool {
    PRIVATE_NETWORKS.iter().any(|network| network.contains(&prefix))
}

/// `configured` are the sources that the user has added, and `trusted` the prefixes of the cluster and its administrators.
///
/// # Errors
/// Returns the response for a client that may not read metrics.
pub fn check_metrics_access(
    client: IpAddr,
    configured: &[IpNet],
    trusted: &[String],
) -> Result<(), (StatusCode, String)> {
    // A socket that listens on [::] shows IPv4 clients as mapped addresses.
    let client = client.to_canonical();
    let trusted = trusted.iter().filter_map(|text| text.parse().ok());
    let mut allowed = PRIVATE_NETWORKS.iter().chain(configured).copied().chain(trusted);
    if allowed.any(|network| network.contains(&client)) {
        return Ok(());
    }
    let message = format!(
        "{client} may not read metrics: add it to --metrics-sources, or to the Helm value metricsSources\n"
    );
    Err((StatusCode::FORBIDDEN, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_configured_and_trusted_clients_read_metrics() {
        let configured = ["198.51.100.0/24".parse().unwrap()];
        let trusted = ["203.0.113.7/32".to_owned()];
        let check = |client: &str| check_metrics_access(client.parse().unwrap(), &configured, &trusted);
        for client in [
            "127.0.0.1",
            "::1",
            "172.31.0.1",
            "100.100.0.1",
            "fd00::1",
            "::ffff:10.0.0.1",
            "198.51.100.9",
            "203.0.113.7",
        ] {
            assert_eq!(check(client), Ok(()), "{client}");
        }
        for client in ["172.32.0.1", "203.0.113.8", "::ffff:192.0.2.1", "2001:db8::1"] {
            assert_eq!(check(client).unwrap_err().0, StatusCode::FORBIDDEN, "{client}");
        }
    }
}
