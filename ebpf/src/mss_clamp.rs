//! A program at tc egress that lowers the MSS in a VIP's SYN-ACKs, which leave a backend without passing a balancer.
//!
//! It also drops a packet to such a VIP that the node routes back out of the receiving interface. That happens while kube-proxy has no
//! rule for the VIP, and the packet would circle until its TTL ends. It drops the kernel's ICMP redirect for that packet too,
//! which would send a client on the LAN to the node's gateway for minutes.
//!
//! Finally, it drops a reset for a connection that another backend may have. In both cases it removes any entry of the flow table that kept the
//! segment here, so that the client's next packet can reach that backend.

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::{ClientEnd, FlowKey};

use crate::balance::claims;
use crate::barrier::opaque;
use crate::flow_table::answered;
use crate::maps::{VIP_MSS, VIP_SYNS};
use crate::packet::{address, ether_type, mapped, protocol};

/// `TCX_NEXT` and `TC_ACT_UNSPEC`: the next program runs.
const CONTINUE: i32 = -1;
/// `TCX_DROP` and `TC_ACT_SHOT`.
const DROP: i32 = 2;
const NETWORK: usize = 14;
const REDIRECT: u8 = 5;
const SYN_ACK: u8 = 0x12;
const TCP_HEADER: usize = 20;
const TCP_CHECKSUM: usize = 16;
const NO_OPERATION: u8 = 1;
const MSS: u8 = 2;
/// Common stacks put the MSS first.
const MAX_OPTIONS: usize = 8;

#[classifier]
#[inline(always)]
pub fn sluice_clamp(context: TcContext) -> i32 {
    if is_routed_back(&context).is_some() {
        if let Some(key) = claims::unserved(&context) {
            answered::forget(FlowKey::from_hash(key));
        }
        return DROP;
    }
    if is_redirect(&context).is_some() {
        return DROP;
    }
    if let Some(key) = claims::refuted(&context) {
        answered::forget(FlowKey::from_hash(key));
        return DROP;
    }
    _ = clamp(&context);
    CONTINUE
}

#[inline(always)]
fn is_routed_back(context: &TcContext) -> Option<()> {
    // SAFETY: the kernel passes a valid context.
    let (received_on, leaves_by) =
        unsafe { ((*context.skb.skb).ingress_ifindex, (*context.skb.skb).ifindex) };
    (received_on == leaves_by).then_some(())?;
    let destination: [u64; 2] = match u16::from_be(context.load(NETWORK - 2).ok()?) as u32 {
        ether_type::IPV4 => mapped(u32::from_be(context.load(NETWORK + 16).ok()?)).map(u64::to_be),
        ether_type::IPV6 => context.load(NETWORK + 24).ok()?,
        _ => return None,
    };
    VIP_MSS.get_ptr(&destination).map(drop)
}

/// An IPv6 redirect needs a client that uses the node as its router, so only IPv4 matters.
#[inline(always)]
fn is_redirect(context: &TcContext) -> Option<()> {
    // SAFETY: the bounds are checked. The redirect quotes the packet's header, whose destination ends at byte 62.
    let start = (context.data() + 62 <= context.data_end())
        .then(|| unsafe { &*(context.data() as *const [u8; 62]) })?;
    let is_ipv4 = u16::from_be_bytes([start[12], start[13]]) as u32 == ether_type::IPV4 && start[14] == 0x45;
    (is_ipv4 && start[23] as u32 == protocol::ICMP && start[34] == REDIRECT).then_some(())?;
    let destination =
        mapped(u32::from_be_bytes([start[58], start[59], start[60], start[61]])).map(u64::to_be);
    VIP_MSS.get_ptr(&destination).map(drop)
}

#[inline(always)]
fn clamp(context: &TcContext) -> Option<()> {
    // The headers of a SYN-ACK with an MSS are at least this long.
    // SAFETY: the bounds are checked.
    let start = (context.data() + 58 <= context.data_end())
        .then(|| unsafe { &*(context.data() as *const [u8; 58]) })?;
    let (transport, is_v6) = match u16::from_be_bytes([start[12], start[13]]) as u32 {
        ether_type::IPV4
            if start[14] == 0x45 && start[23] as u32 == protocol::TCP && start[47] & SYN_ACK == SYN_ACK =>
        {
            (start[20] & 0x3f | start[21] == 0).then_some((NETWORK + 20, false))?
        }
        ether_type::IPV6 if start[20] as u32 == protocol::TCP => (NETWORK + 40, true),
        _ => return None,
    };
    let [length, flags] = context.load::<[u8; 2]>(transport + 12).ok()?;
    (flags & SYN_ACK == SYN_ACK).then_some(())?;
    let limit = limit(context, transport, is_v6)?;
    let (mut at, end) = (transport + TCP_HEADER, transport + (length >> 4) as usize * 4);
    for _ in 0..MAX_OPTIONS {
        (at + 4 <= end).then_some(())?;
        let [kind, size, high, low] = context.load::<[u8; 4]>(at).ok()?;
        if (kind, size) == (MSS, 4) {
            return lower(context, transport, at + 2, u16::from_be_bytes([high, low]), limit);
        }
        at = opaque(
            (at + if kind == NO_OPERATION { 1 } else { (size >= 2 && kind != 0).then_some(size)? as usize })
                as u64,
        ) as usize;
    }
    None
}

/// Returns the largest MSS for a SYN-ACK. Its source is not the VIP yet if a later program translates it, so the client's SYN then
/// identifies the VIP.
#[inline(always)]
fn limit(context: &TcContext, transport: usize, is_v6: bool) -> Option<u16> {
    let [source, destination]: [[u64; 2]; 2] = if is_v6 {
        context.load(NETWORK + 8).ok()?
    } else {
        let in_memory = |address: u32| mapped(u32::from_be(address)).map(u64::to_be);
        [in_memory(context.load(NETWORK + 12).ok()?), in_memory(context.load(NETWORK + 16).ok()?)]
    };
    let port = u16::from_be(context.load(transport + 2).ok()?) as u64;
    let client = ClientEnd { address: address(destination.map(u64::from_be)), port };
    // SAFETY: the values are plain numbers, and the kernel aligns them to eight bytes.
    unsafe {
        let by_syn = || VIP_MSS.get(&*VIP_SYNS.get_ptr(&client)?.cast::<[u64; 2]>());
        VIP_MSS.get(&source).or_else(by_syn).map(|size| *size as u16)
    }
}

#[inline(always)]
fn lower(context: &TcContext, transport: usize, at: usize, old: u16, new: u16) -> Option<()> {
    (new < old).then_some(())?;
    context.store(at, &new.to_be(), 0).ok()?;
    // The checksum adds a number at an odd offset with its bytes swapped.
    let summed = |value: u16| if at % 2 == 0 { value.to_be() } else { value.to_le() } as u64;
    context.l4_csum_replace(transport + TCP_CHECKSUM, summed(old), summed(new), 2).ok()
}
