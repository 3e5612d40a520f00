//! Reads and writes sysctls under `net.ipv4.conf`. Writes use netlink, because /proc/sys is read-only in a pod.

use futures::TryStreamExt;
use netlink_packet_route::link::{AfSpecInet, AfSpecUnspec, InetDevConf, LinkAttribute, LinkMessage};
use rtnetlink::packet_core::{DefaultNla, Emitable, NLA_F_NESTED};
use serde::{Deserialize, Serialize};

use crate::vips::LOOPBACK;
use crate::{NetdevError, Netlink};

const IFLA_INET_CONF: u16 = 1;
const IPV4_DEVCONF_RP_FILTER: u16 = 8;
const IPV4_DEVCONF_ARP_ANNOUNCE: u16 = 18;
const IPV4_DEVCONF_ARP_IGNORE: u16 = 19;

/// The agent stores these on disk, so new variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Sysctl {
    ArpIgnore,
    ArpAnnounce,
    RpFilter,
}

/// One sysctl of one interface. The kernel uses the larger of `own` and `all`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SysctlValue {
    pub ifindex: u32,
    pub interface: String,
    pub sysctl: Sysctl,
    pub own: i32,
    /// The value under `net.ipv4.conf.all`.
    pub all: i32,
}

impl Sysctl {
    pub fn name(self) -> &'static str {
        match self {
            Sysctl::ArpIgnore => "arp_ignore",
            Sysctl::ArpAnnounce => "arp_announce",
            Sysctl::RpFilter => "rp_filter",
        }
    }

    /// Returns the `IPV4_DEVCONF_*` constant.
    fn id(self) -> u16 {
        match self {
            Sysctl::ArpIgnore => IPV4_DEVCONF_ARP_IGNORE,
            Sysctl::ArpAnnounce => IPV4_DEVCONF_ARP_ANNOUNCE,
            Sysctl::RpFilter => IPV4_DEVCONF_RP_FILTER,
        }
    }

    fn value_in(self, configuration: &InetDevConf) -> i32 {
        match self {
            Sysctl::ArpIgnore => configuration.arp_ignore,
            Sysctl::ArpAnnounce => configuration.arp_announce,
            Sysctl::RpFilter => configuration.rp_filter,
        }
    }

    /// Reads the value under `all`, which no link message contains.
    fn value_of_all(self) -> i32 {
        read("all", self.name())
    }
}

/// Whether `route_localnet` applies to the loopback. The kernel then treats its addresses with host scope as addresses of a link.
pub fn loopback_is_routed() -> bool {
    ["all", "lo"].into_iter().any(|interface| read(interface, "route_localnet") != 0)
}

fn read(interface: &str, sysctl: &str) -> i32 {
    let text = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{interface}/{sysctl}"));
    text.unwrap_or_default().trim().parse().unwrap_or_default()
}

impl Netlink {
    /// Returns the sysctls of every interface that supports IPv4, except the loopback.
    pub async fn sysctls(&self) -> Result<Vec<SysctlValue>, NetdevError> {
        let links: Vec<LinkMessage> = self.route.link().get().execute().try_collect().await?;
        let values_of_all = [Sysctl::ArpIgnore, Sysctl::ArpAnnounce, Sysctl::RpFilter]
            .map(|sysctl| (sysctl, sysctl.value_of_all()));

        let mut values = Vec::new();
        for link in links.iter().filter(|link| link.header.index != LOOPBACK) {
            let Some(interface) = name(link) else { continue };
            let Some(configuration) = configuration(link) else { continue };
            for (sysctl, all) in values_of_all {
                values.push(SysctlValue {
                    ifindex: link.header.index,
                    interface: interface.into(),
                    sysctl,
                    own: sysctl.value_in(configuration),
                    all,
                });
            }
        }
        Ok(values)
    }

    /// Sets one value. It is no error if the interface is gone.
    pub async fn set_sysctl(&self, ifindex: u32, sysctl: Sysctl, value: i32) -> Result<(), NetdevError> {
        // `AfSpecInet::DevConfRequest` omits zeros, so the attribute is encoded here.
        let entry = DefaultNla::new(sysctl.id(), value.to_ne_bytes().to_vec());
        let mut nested = vec![0; entry.buffer_len()];
        entry.emit(&mut nested);
        let inet = vec![AfSpecInet::Other(DefaultNla::new(IFLA_INET_CONF | NLA_F_NESTED, nested))];
        let mut message = LinkMessage::default();
        message.header.index = ifindex;
        message.attributes.push(LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet(inet)]));
        NetdevError::unless_gone(self.route.link().set(message).execute().await)
    }
}

fn name(message: &LinkMessage) -> Option<&str> {
    message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::IfName(name) => Some(name.as_str()),
        _ => None,
    })
}

/// Returns `None` for an interface without IPv4.
fn configuration(message: &LinkMessage) -> Option<&InetDevConf> {
    for attribute in &message.attributes {
        let LinkAttribute::AfSpecUnspec(families) = attribute else { continue };
        for family in families {
            let AfSpecUnspec::Inet(inet_attributes) = family else { continue };
            for inet_attribute in inet_attributes {
                if let AfSpecInet::DevConf(configuration) = inet_attribute {
                    return Some(configuration);
                }
            }
        }
    }
    None
}
