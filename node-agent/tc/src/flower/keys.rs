//! Encodes a filter as flower's netlink attributes.

use ipnet::IpNet;
use netlink_packet_core::DefaultNla;
use netlink_packet_route::tc::{
    TcAction, TcActionAttribute, TcActionOption, TcAttribute, TcFilterFlowerOption as Key, TcOption,
};
use sluice_plan::flower::{FlowerFilter, Fragment, Masked, Tag, Verdict};

use crate::Placement;

const ETH_P_ALL: u16 = 0x0003;
const ETH_P_8021Q: u16 = 0x8100;
const SKIP_HW: u32 = 1;
const SKIP_SW: u32 = 2;
const IS_FRAGMENT: u32 = 1;
const IS_FIRST_FRAGMENT: u32 = 2;
const TCA_GACT_PARMS: u16 = 2;
const TC_ACT_OK: u32 = 0;
const TC_ACT_SHOT: u32 = 2;

/// Returns the outermost EtherType, which tc compares before it calls flower.
pub(super) fn protocol(filter: &FlowerFilter) -> u16 {
    if filter.tag == Tag::Absent { filter.ether_type.unwrap_or(ETH_P_ALL) } else { ETH_P_8021Q }
}

pub(super) fn attributes(filter: &FlowerFilter, placement: Placement, cookie: Vec<u8>) -> Vec<TcAttribute> {
    let flags = Key::Flags(if placement == Placement::Hardware { SKIP_SW } else { SKIP_HW });
    let options = keys(filter).into_iter().chain([flags, Key::Actions(vec![action(filter.verdict, cookie)])]);
    vec![
        TcAttribute::Kind("flower".to_owned()),
        TcAttribute::Options(options.map(TcOption::Flower).collect()),
    ]
}

fn action(verdict: Verdict, cookie: Vec<u8>) -> TcAction {
    let code = if verdict == Verdict::Pass { TC_ACT_OK } else { TC_ACT_SHOT };
    // struct tc_gact has the fields index, capab, action, refcnt and bindcnt.
    let parameters = DefaultNla::new(TCA_GACT_PARMS, [0, 0, code, 0, 0].map(u32::to_ne_bytes).concat());
    let mut action = TcAction::default();
    action.attributes = vec![
        TcActionAttribute::Kind("gact".to_owned()),
        TcActionAttribute::Options(vec![TcActionOption::Other(parameters)]),
        TcActionAttribute::Cookie(cookie),
    ];
    action
}

/// Returns the match keys. It omits keys that match everything, because a driver may refuse a key that it lacks.
pub(super) fn keys(filter: &FlowerFilter) -> Vec<Key> {
    let mut keys = Keys(Vec::new());
    keys.link(filter);
    keys.network(filter);
    keys.transport(filter);
    keys.0
}

struct Keys(Vec<Key>);

impl Keys {
    fn masked<T: Default + PartialEq>(
        &mut self,
        field: Option<Masked<T>>,
        value: fn(T) -> Key,
        mask: fn(T) -> Key,
    ) {
        if let Some(field) = field
            && field.mask != T::default()
        {
            self.0.extend([value(field.value), mask(field.mask)]);
        }
    }

    fn link(&mut self, filter: &FlowerFilter) {
        self.masked(filter.source_mac, Key::EthSrc, Key::EthSrcMask);
        self.masked(filter.destination_mac, Key::EthDst, Key::EthDstMask);
        if filter.tag == Tag::Absent {
            self.0.extend(filter.ether_type.map(Key::EthType));
            return;
        }
        self.0.push(Key::EthType(ETH_P_8021Q));
        self.0.extend(filter.ether_type.map(Key::VlanEthType));
        if let Tag::Id(id) = filter.tag {
            self.0.push(Key::VlanId(id));
        }
    }

    fn network(&mut self, filter: &FlowerFilter) {
        if let Some(prefix) = filter.source
            && prefix.prefix_len() > 0
        {
            self.0.extend(match prefix {
                IpNet::V4(prefix) => [Key::Ipv4Src(prefix.network()), Key::Ipv4SrcMask(prefix.netmask())],
                IpNet::V6(prefix) => [Key::Ipv6Src(prefix.network()), Key::Ipv6SrcMask(prefix.netmask())],
            });
        }
        if let Some(prefix) = filter.destination
            && prefix.prefix_len() > 0
        {
            self.0.extend(match prefix {
                IpNet::V4(prefix) => [Key::Ipv4Dst(prefix.network()), Key::Ipv4DstMask(prefix.netmask())],
                IpNet::V6(prefix) => [Key::Ipv6Dst(prefix.network()), Key::Ipv6DstMask(prefix.netmask())],
            });
        }
        self.0.extend(filter.protocol.map(Key::IpProto));
        self.masked(filter.traffic_class, Key::IpTos, Key::IpTosMask);
        self.masked(filter.ttl, Key::IpTtl, Key::IpTtlMask);
        self.masked(filter.fragment.map(fragment_flags), Key::KeyFlags, Key::KeyFlagsMask);
    }

    fn transport(&mut self, filter: &FlowerFilter) {
        match filter.protocol.map(i32::from) {
            Some(libc::IPPROTO_TCP) => {
                self.masked(filter.source_port, Key::TcpSrc, Key::TcpSrcMask);
                self.masked(filter.destination_port, Key::TcpDst, Key::TcpDstMask);
                let widen = |flags: Masked<u8>| Masked { value: flags.value.into(), mask: flags.mask.into() };
                self.masked(filter.tcp_flags.map(widen), Key::TcpFlags, Key::TcpFlagsMask);
            }
            Some(libc::IPPROTO_UDP) => {
                self.masked(filter.source_port, Key::UdpSrc, Key::UdpSrcMask);
                self.masked(filter.destination_port, Key::UdpDst, Key::UdpDstMask);
            }
            Some(libc::IPPROTO_SCTP) => {
                self.masked(filter.source_port, Key::SctpSrc, Key::SctpSrcMask);
                self.masked(filter.destination_port, Key::SctpDst, Key::SctpDstMask);
            }
            Some(libc::IPPROTO_ICMP) => {
                self.masked(filter.icmp_type, Key::Icmpv4Type, Key::Icmpv4TypeMask);
                self.masked(filter.icmp_code, Key::Icmpv4Code, Key::Icmpv4CodeMask);
            }
            Some(libc::IPPROTO_ICMPV6) => {
                self.masked(filter.icmp_type, Key::Icmpv6Type, Key::Icmpv6TypeMask);
                self.masked(filter.icmp_code, Key::Icmpv6Code, Key::Icmpv6CodeMask);
            }
            _ => {}
        }
    }
}

fn fragment_flags(fragment: Fragment) -> Masked<u32> {
    let both = IS_FRAGMENT | IS_FIRST_FRAGMENT;
    match fragment {
        Fragment::Whole => Masked { value: 0, mask: IS_FRAGMENT },
        Fragment::Any => Masked { value: IS_FRAGMENT, mask: IS_FRAGMENT },
        Fragment::First => Masked { value: both, mask: both },
        Fragment::Later => Masked { value: IS_FRAGMENT, mask: both },
    }
}
