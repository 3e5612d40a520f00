//! The entries of `adminNetworks`, and the effect of their host names on the failsafe.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::de::{Error, Unexpected};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Failsafe, Fleet, fleet_text};

/// The limits of DNS names (RFC 1035).
const MAX_LABEL_BYTES: usize = 63;
const MAX_NAME_BYTES: usize = 253;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum AdminNetwork {
    Prefix(IpNet),
    Host(String),
}

impl<'de> Deserialize<'de> for AdminNetwork {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<AdminNetwork, D::Error> {
        let text = String::deserialize(input)?;
        let prefix = fleet_text::prefix_or_address(&text);
        let entry = prefix.map(AdminNetwork::Prefix).or_else(|| host_name(&text).map(AdminNetwork::Host));
        let expected = "a prefix, an address or a full host name, as 192.0.2.0/24 or home.example.org";
        entry.ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), &expected))
    }
}

/// Returns a fully qualified name in lower case and without a final dot. Its last label must begin with two letters, so that a
/// mistyped address is no name.
pub fn host_name(text: &str) -> Option<String> {
    let name = text.trim_suffix('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let (_, last_label) = name.rsplit_once('.')?;
    let has_domain = matches!(last_label.as_bytes(), [b'a'..=b'z', b'a'..=b'z', ..]);
    (has_domain && text.len() <= MAX_NAME_BYTES && name.split('.').all(is_label)).then_some(name)
}

impl Fleet {
    pub fn admin_prefixes(&self) -> impl Iterator<Item = IpNet> {
        self.admin_networks
            .iter()
            .filter_map(|entry| if let AdminNetwork::Prefix(net) = entry { Some(*net) } else { None })
    }

    pub fn admin_hosts(&self) -> impl Iterator<Item = &String> {
        self.admin_networks
            .iter()
            .filter_map(|entry| if let AdminNetwork::Host(name) = entry { Some(name) } else { None })
    }

    /// Adds the addresses of the host names to `adminNetworks`, and to the sources of SSH as far as the failsafe has room.
    #[must_use]
    pub fn with_admin_addresses(mut self, addresses: impl IntoIterator<Item = IpAddr>) -> Fleet {
        let used: usize = self.failsafe.ports.iter().map(|entry| entry.sources.len()).sum();
        let mut room = Failsafe::MAX_SOURCES.saturating_sub(used);
        for address in addresses {
            self.admin_networks.push(AdminNetwork::Prefix(address.into()));
            for entry in self.failsafe.ports.iter_mut().filter(|entry| entry.is_ssh()) {
                if room > 0 && !entry.sources.iter().any(|known| known.contains(&address)) {
                    entry.sources.push(address.into());
                    room -= 1;
                }
            }
        }
        // A port without sources would be open to everybody.
        if self.admin_hosts().next().is_some() {
            self.failsafe.ports.retain(|entry| !(entry.is_ssh() && entry.sources.is_empty()));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_address_is_no_host_name() {
        assert_eq!(host_name("Home.Example.org.").as_deref(), Some("home.example.org"));
        for text in [
            "home",
            "192.0.2.300",
            "192.0.2.x",
            "a..org",
            "*.example.org",
            "a.org/24",
            "a.org:22",
            "bü.org",
            "",
        ] {
            assert_eq!(host_name(text), None, "{text}");
        }
    }

    #[test]
    fn ssh_never_opens_to_everybody_or_exceeds_the_limit() {
        let fleet =
            Fleet { admin_networks: vec![AdminNetwork::Host("a.example".into())], ..Fleet::default() };
        for (addresses, sources) in [(0, None), (2, Some(2)), (40, Some(Failsafe::MAX_SOURCES))] {
            let fleet =
                fleet.clone().with_admin_addresses((0..addresses).map(|host| [192, 0, 2, host].into()));
            assert_eq!(
                fleet.failsafe.ports.iter().find(|entry| entry.is_ssh()).map(|ssh| ssh.sources.len()),
                sources
            );
        }
    }
}
