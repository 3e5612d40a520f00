//! Reads SR-IOV functions: their number and addresses from sysfs, and their settings from the route socket.

use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::link::{LinkAttribute, LinkExtentMask, LinkVfInfo, VfInfo, VfLinkState};

use crate::{Netlink, Nic};

/// The kernel puts all functions into one netlink attribute, whose 16-bit length overflows at about twice this number.
const MAX_LISTED: u32 = 128;
/// The netlink library discards a reply that it cannot parse, and the request then never completes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sriov {
    pub enabled: u32,
    pub max: u32,
    /// Empty if the driver does not list them, or if more than 128 are enabled.
    pub functions: Vec<VirtualFunction>,
}

/// A virtual function as its physical function describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VirtualFunction {
    pub index: u32,
    pub mac: Option<[u8; 6]>,
    /// 0 means untagged.
    pub vlan: u32,
    pub spoof_check: bool,
    pub trusted: bool,
    /// The administrator has forced the link down.
    pub link_disabled: bool,
    pub bus_address: Option<String>,
}

impl Netlink {
    /// Fills in `sriov` for a physical function and `physical_function` for a virtual one.
    pub(crate) async fn describe_sriov(&self, nic: &mut Nic) {
        let Some(device) = &nic.details.device else { return };
        if device.bus != "pci" {
            return;
        }
        let directory = device.directory();
        nic.details.physical_function = link_target(&directory.join("physfn"));

        let max = read_number(&directory.join("sriov_totalvfs")).unwrap_or(0);
        let is_physical_function = max > 0;
        if !is_physical_function {
            return;
        }
        let enabled = read_number(&directory.join("sriov_numvfs")).unwrap_or(0);
        let mut functions = Vec::new();
        if (1..=MAX_LISTED).contains(&enabled) {
            functions = self.virtual_functions(nic.index).await.unwrap_or_default();
        }
        for function in &mut functions {
            function.bus_address = link_target(&directory.join(format!("virtfn{}", function.index)));
        }
        nic.details.sriov = Some(Sriov { enabled, max, functions });
    }

    async fn virtual_functions(&self, index: u32) -> Option<Vec<VirtualFunction>> {
        // Skip the statistics, for which some drivers query their firmware once per function.
        let mask = vec![LinkExtentMask::Vf, LinkExtentMask::SkipStats];
        let request = self.route.link().get().match_index(index).set_filter_mask(AddressFamily::Unspec, mask);
        let mut replies = std::pin::pin!(request.execute());
        let reply = tokio::time::timeout(REPLY_TIMEOUT, replies.next()).await.ok()??.ok()?;
        reply.attributes.iter().find_map(|attribute| match attribute {
            LinkAttribute::VfInfoList(list) => Some(list.iter().map(virtual_function).collect()),
            _ => None,
        })
    }
}

fn virtual_function(attributes: &LinkVfInfo) -> VirtualFunction {
    let mut function = VirtualFunction::default();
    for attribute in &attributes.0 {
        match attribute {
            VfInfo::Mac(info) => {
                function.index = info.vf_id;
                function.mac = info.mac.first_chunk().copied().filter(|mac| *mac != [0; 6]);
            }
            VfInfo::Vlan(info) => function.vlan = info.vlan_id,
            VfInfo::SpoofCheck(info) => function.spoof_check = info.enabled,
            VfInfo::Trust(info) => function.trusted = info.enabled,
            VfInfo::LinkState(info) => function.link_disabled = info.state == VfLinkState::Disable,
            _ => {}
        }
    }
    function
}

/// Returns the last component of a symbolic link's target.
pub(crate) fn link_target(link: &Path) -> Option<String> {
    Some(std::fs::read_link(link).ok()?.file_name()?.to_string_lossy().into_owned())
}

fn read_number(file: &Path) -> Option<u32> {
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use netlink_packet_route::link::{VfInfoLinkState, VfInfoMac};

    use super::*;

    #[test]
    fn a_disabled_function_without_an_address_is_recognised() {
        let attributes = LinkVfInfo(vec![
            VfInfo::Mac(VfInfoMac::new(3, &[0; 6])),
            VfInfo::LinkState(VfInfoLinkState::new(3, VfLinkState::Disable)),
        ]);
        let expected = VirtualFunction { index: 3, link_disabled: true, ..VirtualFunction::default() };
        assert_eq!(virtual_function(&attributes), expected);
    }
}
