//! Lets the clients of a UDP service in without a retry: regulars, sources with a TCP handshake, and usual requests.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_get_prandom_u32;
use sluice_abi::Feature;
use sluice_abi::armed_flags::{GENERIC, PASSES_STUBS, PROBES, SILENT};

use super::buckets::{take_limit_token, take_trickle_token};
use super::table::rule;
use crate::challenge::truncation::{is_of_stub, question_end};
use crate::challenge::trust::is_trusted;
use crate::constants::enabled;
use crate::established::{Connection, udp_ports};
use crate::flow_table::served::is_regular;
use crate::flow_table::unknown::{attempt_of, source_has_room};
use crate::frame::{Access, Frame};
use crate::packet::connection::{GETS_TRUNCATED, MAY_BE_OFFLOADED, RETRY_TESTED, UNKNOWN, UNREQUESTED};
use crate::packet::{Packet, protocol};
use crate::tap::flows::is_sampled_if_dropped;

/// A trial considers one in this many queries.
const TRIAL_ONE_IN: u32 = 8;

/// Returns 1 if the rule passes the datagram of an unknown flow. Otherwise the rule's action applies.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn spares_datagram(packet: *const Packet, number: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    // A known flow gets here only if its source is listed and the node has stopped answering it. The rule does not spare such a flow.
    if packet.connection & UNREQUESTED == 0 {
        return 0;
    }
    let rule = rule(number);
    // This kind of rule keeps the lengths of the usual requests in these two fields.
    let usual_lengths = rule.share_interval..rule.ceiling_interval;
    if usual_lengths.contains(&(packet.end - packet.network)) {
        return 1;
    }
    (is_known(packet, rule.flags) != 0 && source_has_room(packet) != 0 && take_limit_token(rule, number))
        as u32
}

/// Returns 1 if a datagram's source has completed a TCP handshake, or is a regular for a rule with these flags.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_known(packet: *const Packet, flags: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) || packet.protocol != protocol::UDP {
        return 0;
    }
    (is_trusted(packet) != 0 || is_regular(packet, flags)) as u32
}

/// Returns 1 if a truncation passes the packet untested. An answer alone proves nothing, because the node answers forged queries too.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn spares_query(context: *mut xdp_md, packet: *const Packet, number: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let rule = rule(number);
    let is_trial = rule.flags & PROBES != 0;
    // A trial picks at random. The trickle's budget alone would favour evenly paced clients over a flood that comes in bursts.
    // SAFETY: the helper has no arguments and no preconditions.
    if is_trial && (unsafe { bpf_get_prandom_u32() } % TRIAL_ONE_IN != 0 || !is_sampled_if_dropped()) {
        return 1;
    }
    if rule.flags & PASSES_STUBS != 0 && is_of_stub(Frame::new(context).by(Access::Helper), packet) {
        return 1;
    }

    // A flow that the node wants may also carry the replies to its own queries.
    let is_unlimited = is_trial || packet.connection & UNREQUESTED == 0;
    if packet.connection & UNREQUESTED == 0 && question_end(context, packet) == 0 {
        return 1;
    }

    // A trusted source has proved its address, so it does not share the regulars' budget.
    let has_room =
        || source_has_room(packet) != 0 && (is_trusted(packet) != 0 || take_limit_token(rule, number));
    let is_spared = is_known(packet, rule.flags) != 0 && (is_unlimited || has_room());
    (is_spared || (is_trial && !take_trickle_token(rule, number))) as u32
}

/// Applies the retry test to a packet that a truncation does not spare. A query that fails gets a truncated answer, unless the rule is
/// silent. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn test_query(packet: *mut Packet, flags: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    // The arithmetic moves the flag without a branch, which would double the verifier's work on the retry test.
    let offload_flag = (flags & GENERIC) / GENERIC * MAY_BE_OFFLOADED;
    packet.connection |= RETRY_TESTED | UNKNOWN | offload_flag;
    if attempt_of(packet).at_any_port().try_admit() {
        packet.connection &= !UNKNOWN;
    } else if flags & SILENT == 0 {
        packet.connection |= GETS_TRUNCATED;
    }
    1
}

/// Returns 1 if a socket would receive the datagram. The agent's list of open ports lacks those of the last second.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_socket(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let has_socket = Connection::of_ports(packet).has_udp_socket(context);
    if !has_socket {
        udp_ports::note_miss();
    }
    has_socket as u32
}
