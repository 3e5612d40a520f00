//! Runs the stages in order, and defines the XDP entry point. `tc.rs` has the one for tcx.
//!
//! `ebpf/abi/src/feature.rs` declares each stage.

use core::mem::MaybeUninit;

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS};
#[cfg(not(feature = "tc"))]
use aya_ebpf::{bindings::xdp_action::XDP_TX, macros::xdp, programs::XdpContext};
use sluice_abi::{Feature, NO_ENTRY, NO_SLOT, Stage, Stat, features, sample_origin};

use crate::classify::{self, classify, classify_among_few, classify_among_many, classify_by_words};
use crate::constants::{enabled, lacks_ethernet, uses_any};
use crate::count::count_stat;
use crate::established::look_up_connection;
use crate::extended::look_up;
use crate::failsafe::facts::{note_facts, note_socket};
use crate::failsafe::{failsafe, may_be_failsafe, yields};
use crate::flow_table::reply::note_reply;
use crate::frame::Context;
use crate::headers;
use crate::packet::connection::{ESTABLISHED, HAS_SOCKET};
use crate::packet::{EVASIVE, Packet, protocol};
use crate::parse::parse;
use crate::sets::look_up_sets;
use crate::tap::drops;
use crate::trace::Outcome;
#[cfg(not(feature = "tc"))]
use crate::{
    balance::{balance, choice::Choice, forwarded::note_forwarding},
    challenge::{
        answer::{accept_answer, accept_handshake, may_be_answer, may_complete_handshake},
        reply::send_challenge,
        syn::challenge,
        truncation::send_truncated,
    },
    constants::{defends_failsafe, may_challenge, sparing_entries},
    failsafe::{charge_at_open_port, is_at_open_port},
    flow_table::unknown::note_unknown_flow,
    flow_table::wanted::{note_quoted_flow, reads_flows},
    image::Image,
    mark,
    packet::{
        SPECIAL,
        connection::{DEFENDED_FAILSAFE, GETS_CHALLENGE, GETS_TRUNCATED},
    },
    redirect::redirect,
    reject::has_answered,
    retry::queue,
    standby::{capacity::apply_capacities, index::is_armed, standby},
    tap::{capture, flows},
    tunnel::decapsulate::{decapsulate, may_be_tunnel},
    tunnel::probe::{NO_PROBE, handle_probe, may_be_probe},
};

/// A placeholder that gives the program its name and type. The agent replaces its body with the fast path, which falls
/// through into [`pipeline`] (`node-agent/datapath/src/load/entry.rs`).
#[cfg(not(feature = "tc"))]
#[xdp(frags)]
#[inline(always)]
pub fn sluice_xdp(context: XdpContext) -> u32 {
    pipeline(context.ctx, crate::barrier::opaque(0) as u32)
}

/// Decides any packet. `sluice_abi::handover` describes the second argument.
#[cfg(not(feature = "tc"))]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn pipeline(context: *mut Context, handover: u32) -> u32 {
    let mut storage = MaybeUninit::uninit();
    Packet::hand_over(&mut storage, handover);
    if enabled(Feature::Capture) {
        capture::begin_capture(context);
    }
    let is_sampled = flows::is_chosen();
    if is_sampled {
        flows::begin_flow_sample(context);
    }

    let packet = read(context, &mut storage);
    if is_sampled && enabled(Feature::Balancer) && packet.decapsulated != 0 {
        // The sample shows the packet that the rules see.
        flows::begin_flow_sample(context);
    }

    let outcome = evaluate(context, packet);
    if is_sampled {
        flows::finish_flow_sample(packet, outcome.origin());
        if packet.test_run == 0 {
            flows::limit_sampling();
        }
    }
    if enabled(Feature::Capture) {
        capture::finish_capture(outcome.origin(), outcome.audited().into());
    }
    if enabled(Feature::Marks) && outcome.verdict == XDP_PASS {
        mark::store(context, packet);
    }
    if outcome.verdict == XDP_DROP && drops::is_stream_on() {
        drops::sample_drop(context, packet.length, outcome.origin(), drops::sender(packet));
    }
    if outcome.verdict == XDP_DROP && queue::is_due(is_sampled) {
        queue::flush_attempts();
    }
    if packet.test_run != 0 {
        outcome.trace(packet);
    }

    // Samples and captures show a packet that gets a reply as dropped.
    if outcome.verdict == XDP_DROP && has_answered(context, packet, outcome.entry()) {
        return XDP_TX;
    }
    if may_challenge() && packet.connection & GETS_CHALLENGE != 0 {
        return send_challenge(context, packet);
    }
    if enabled(Feature::Standby) && packet.connection & GETS_TRUNCATED != 0 {
        return send_truncated(context, packet);
    }
    outcome.verdict
}

/// Parses the frame into `storage`, and counts it. The result is the inner packet if the frame came through a balancer's tunnel.
#[inline(always)]
pub fn read(context: *mut Context, storage: &mut MaybeUninit<Packet>) -> &mut Packet {
    let is_common = !lacks_ethernet()
        && headers::find::<{ headers::ORDINARY_SHAPES }, _>(
            context,
            #[inline(always)]
            |headers| Some(Packet::set(storage, headers.whole_packet(context))),
        )
        .is_some();
    if !is_common {
        Packet::reset(storage, context);
        parse(context, storage.as_mut_ptr());
    }

    #[cfg(not(feature = "tc"))]
    // SAFETY: the packet was just set.
    if enabled(Feature::Balancer) && may_be_tunnel(unsafe { storage.assume_init_ref() }) {
        let decapsulated = decapsulate(context, storage.as_ptr());
        if decapsulated != 0 {
            Packet::reset(storage, context);
            // SAFETY: as above.
            unsafe { storage.assume_init_mut() }.decapsulated = decapsulated;
            parse(context, storage.as_mut_ptr());
        }
    }

    // SAFETY: as above.
    let packet = unsafe { storage.assume_init_mut() };
    count_stat(packet, if enabled(Feature::Sampling) { Stat::SamplePool } else { Stat::Packets });
    if packet.malformed != 0 {
        count_stat(packet, Stat::Malformed);
    }
    packet
}

/// Runs the stages that decide a parsed packet.
#[inline(always)]
pub fn evaluate(context: *mut Context, packet: &mut Packet) -> Outcome {
    if packet.malformed & EVASIVE != 0 {
        return Outcome::of(XDP_DROP, Stage::None);
    }
    #[cfg(not(feature = "tc"))]
    if enabled(Feature::Balancer) && may_be_probe(packet) {
        let verdict = handle_probe(context, packet);
        if verdict != NO_PROBE {
            return Outcome::of(verdict, Stage::Balancer);
        }
    }

    #[cfg(not(feature = "tc"))]
    if reads_flows() && packet.icmp & SPECIAL == 0 {
        note_quoted_flow(context, packet);
    }
    // The RST that answers a challenge belongs to no connection, so the program consumes it.
    #[cfg(not(feature = "tc"))]
    if may_challenge() && may_be_answer(packet) && accept_answer(context, packet) != 0 {
        return Outcome::of(XDP_DROP, Stage::None);
    }
    #[cfg(not(feature = "tc"))]
    if may_challenge() && may_complete_handshake(context, packet) {
        accept_handshake(context, packet);
    }

    let mut outcome = Outcome::of(XDP_PASS, Stage::None);
    if enabled(Feature::Failsafe) && !packet.is_filtered() && may_be_failsafe(packet) {
        note_facts(context, packet);
        if failsafe(context, packet) != 0 {
            return pass_failsafe(context, packet, outcome);
        }
        if yields(packet) {
            note_socket(context, packet);
        }
    }

    if enabled(Feature::Entries) && !packet.is_filtered() {
        prepare_for_filters(context, packet);
        let decision = run_classifier(context, packet);
        let decision = classify::pass_exempt(packet, decision);
        outcome = outcome.by_filters(decision);
        if enabled(Feature::Continuing) && drops::is_stream_on() && outcome.audited() != NO_ENTRY {
            let origin = sample_origin(Stage::Filter as u8, XDP_PASS, outcome.audited(), NO_SLOT);
            drops::sample_drop(context, packet.length, origin, drops::sender(packet));
        }
        if classify::drops(decision) {
            outcome.verdict = XDP_DROP;
            return outcome;
        }

        #[cfg(not(feature = "tc"))]
        if enabled(Feature::Challenge) && packet.chosen != 0 && challenge(context, packet) != 0 {
            return outcome.by_entry(packet.chosen as u16 - 1, XDP_DROP);
        }
        #[cfg(not(feature = "tc"))]
        if enabled(Feature::Steering) {
            outcome.verdict = redirect(context, packet, classify::decided_by(decision).into());
            if outcome.verdict != XDP_PASS {
                return outcome;
            }
        }
        if yields(packet) || is_defended_failsafe(packet) {
            return pass_failsafe(context, packet, outcome);
        }
    }
    #[cfg(not(feature = "tc"))]
    if is_armed()
        && let Some(dropped) =
            dropped_by(standby(context, packet)).or_else(|| dropped_by(apply_capacities(context, packet)))
    {
        return dropped;
    }

    #[cfg(not(feature = "tc"))]
    if Image::if_destination_may_be_vip(&*packet).is_some() {
        let choice = Choice(balance(context, packet));
        if choice.is_made() {
            outcome = outcome.by_balancer(choice);
        }
    }
    outcome
}

#[inline(always)]
#[cfg_attr(feature = "tc", allow(unused_variables, reason = "only XDP programs have defences"))]
fn is_defended_failsafe(packet: &Packet) -> bool {
    #[cfg(not(feature = "tc"))]
    return defends_failsafe() && packet.connection & DEFENDED_FAILSAFE != 0;
    #[cfg(feature = "tc")]
    false
}

/// Looks up the facts that the plan's rules match on, and notes them in the packet.
#[inline(always)]
fn prepare_for_filters(context: *mut Context, packet: &mut Packet) {
    if enabled(Feature::Sets) {
        look_up_sets(packet);
    }
    if enabled(Feature::Established) {
        note_established(context, packet);
    }
    #[cfg(not(feature = "tc"))]
    if (sparing_entries() != 0 || enabled(Feature::Connections) || enabled(Feature::Bans))
        && Image::if_destination_may_be_vip(&*packet).is_some()
    {
        note_forwarding(context, packet);
    }
    #[cfg(not(feature = "tc"))]
    if enabled(Feature::Connections) {
        note_unknown_flow(packet);
    }
    #[cfg(not(feature = "tc"))]
    if enabled(Feature::Bans) {
        classify::ban::note_bannable(packet);
    }
    if uses_any(features::DETAILS) && !enabled(Feature::Straight) {
        look_up(context, packet);
    }
}

/// Sets [`ESTABLISHED`] if the packet answers a recorded flow or has a connected socket.
#[inline(always)]
fn note_established(context: *mut Context, packet: &mut Packet) {
    note_reply(context, packet);
    let has_failsafe_looked_up_socket = yields(packet) && packet.protocol == protocol::TCP;
    if !has_failsafe_looked_up_socket {
        look_up_connection(context, packet);
    } else if packet.connection & HAS_SOCKET != 0 {
        packet.connection |= ESTABLISHED;
    }
}

/// Returns the decision of the classifier that suits the plan's size.
#[inline(always)]
fn run_classifier(context: *mut Context, packet: &mut Packet) -> u64 {
    if enabled(Feature::Straight) {
        classify_among_few(packet)
    } else if enabled(Feature::Large) {
        classify_among_many(context, packet)
    } else if classify::has_few_words() && !yields(packet) {
        classify_by_words(packet)
    } else {
        classify(context, packet)
    }
}

/// Passes a packet for the failsafe, unless an armed rule drops it.
///
/// The armed rules admit clients that retry, so they also apply at the ports that the failsafe opens to all sources. Capacities do not.
#[inline(always)]
#[cfg_attr(feature = "tc", allow(unused_variables, reason = "only XDP programs have armed rules"))]
fn pass_failsafe(context: *mut Context, packet: &mut Packet, of_rules: Outcome) -> Outcome {
    #[cfg(not(feature = "tc"))]
    if is_armed()
        && is_at_open_port(packet)
        && let Some(dropped) = dropped_by(standby(context, packet))
    {
        return dropped;
    }
    #[cfg(not(feature = "tc"))]
    charge_at_open_port(packet);
    count_stat(packet, Stat::FailsafePassed);
    of_rules.by_failsafe()
}

/// Turns the counter slot that an armed rule has returned into its outcome. `NO_SLOT` means that no rule drops the packet.
#[cfg(not(feature = "tc"))]
#[inline(always)]
fn dropped_by(slot: u32) -> Option<Outcome> {
    (slot != NO_SLOT).then(|| Outcome::by_standby(slot))
}

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo) -> ! {
    // This is never linked. The verifier would reject a program that could reach it.
    loop {}
}

#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";
