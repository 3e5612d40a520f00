//! Evaluates the plans in which the first entry that the tables accept may not decide: its checks can fail, or its action can continue.

use core::ffi::c_void;

use aya_ebpf::helpers::generated::bpf_loop;
use sluice_abi::{Counted, Entry, EntryAction, Feature, MAX_ENTRIES, Mark, WORDS, entry_flags};

use super::bitmaps::Rows;
use super::checks::checks_hold;
use super::first;
use super::limit;
use super::{DROP, EXEMPT, NO_ENTRY, PASS, decision, effective_action};
use crate::barrier::opaque;
use crate::branchless::lowest;
use crate::constants::{enabled, mask, words};
use crate::count::count;
use crate::established::is_exempt_from;
use crate::failsafe::overrides;
use crate::frame::Context;
use crate::maps::{ENTRIES, MARKS};
use crate::packet::Packet;
use crate::tree_scratch::Candidates;
#[cfg(not(feature = "tc"))]
use crate::{
    constants::{defends_failsafe, sparing_entries},
    flow_table::unknown::test_retry,
    packet::connection,
};

/// A packet at a failsafe port can skip every entry. The compiler limits the steps of other packets to a few hundred.
const MAX_STEPS: u32 = (MAX_ENTRIES + WORDS) as u32;

const CONTINUE: i64 = 0;
const STOP: i64 = 1;

/// The evaluation state of a packet. It is packed, because stack space is scarce.
#[repr(C)]
struct EvalState {
    context: *mut Context,
    packet: *mut Packet,
    /// The first audited entry that would have dropped.
    audited: u64,
    /// The verdict and the entry, in the encoding of [`decision`].
    decided: u64,
}

/// The loop state for a plan without decision trees.
#[repr(C)]
struct Walk<'p> {
    eval: EvalState,
    rows: &'p Rows,
    /// The matching entries of the current word that have not been visited yet.
    bits: u64,
    word: u64,
}

/// The loop state for a plan with decision trees.
#[repr(C)]
struct Search<'p> {
    eval: EvalState,
    candidates: &'p mut Candidates,
    /// The first entry that has not been visited yet.
    from: u64,
}

/// Visits the matching entries in order, from the one at which the fast path stopped.
#[inline(always)]
pub fn decide(context: *mut Context, packet: *mut Packet, rows: &Rows) -> u64 {
    let eval = EvalState::new(context, packet);
    let first = eval.packet().first_entry() ^ eval.packet().opaque_zero() as u32;
    let mut walk = Walk { eval, rows, bits: 0, word: 0 };
    if walk.go_to(first / 64, u64::MAX << (first % 64)) == CONTINUE {
        // SAFETY: the callback's argument is the walk.
        unsafe { bpf_loop(MAX_STEPS, step as *mut c_void, (&raw mut walk).cast(), 0) };
    }
    walk.eval.decision()
}

/// Like [`decide`], for a plan with decision trees.
#[inline(always)]
pub fn decide_among_many(context: *mut Context, packet: *mut Packet, candidates: &mut Candidates) -> u64 {
    let eval = EvalState::new(context, packet);
    let from = eval.packet().opaque_zero();
    let mut search = Search { eval, candidates, from };
    // SAFETY: the callback's argument is the search.
    unsafe { bpf_loop(MAX_STEPS, step_among_many as *mut c_void, (&raw mut search).cast(), 0) };
    search.eval.decision()
}

/// Applies one entry, or advances to the next word.
unsafe extern "C" fn step(_number: u64, walk: *mut Walk<'_>) -> i64 {
    // SAFETY: `decide` passes its walk.
    let walk = unsafe { &mut *walk };
    if walk.bits == 0 {
        return walk.go_to(walk.word as u32 + 1, u64::MAX);
    }
    let index = (walk.word as u32 * 64 + lowest(walk.bits)) & (WORDS as u32 * 64 - 1);
    walk.bits &= walk.bits - 1;
    let entry = ENTRIES.get(index);
    match walk.eval.apply_entry(index, entry) {
        NextStep::NextEntry => CONTINUE,
        NextStep::NextFilter => {
            let next = entry.next_filter as u32;
            walk.go_to(next / 64, u64::MAX << (next % 64))
        }
        NextStep::Stop => STOP,
    }
}

/// Finds and applies the next matching entry.
unsafe extern "C" fn step_among_many(_number: u64, search: *mut Search<'_>) -> i64 {
    // SAFETY: `decide_among_many` passes its search.
    let search = unsafe { &mut *search };
    let index = first::entry(search.candidates.first(search.eval.packet, search.from as u32));
    if index == first::NONE as u32 {
        return STOP;
    }
    let entry = ENTRIES.get(index);
    search.from = match search.eval.apply_entry(index, entry) {
        NextStep::NextEntry => index as u64 + 1,
        NextStep::NextFilter => entry.next_filter as u64,
        NextStep::Stop => return STOP,
    };
    CONTINUE
}

/// Whether the entry passes the packet, without Audit mode and without a match on `connection`.
#[inline(always)]
fn simply_passes(packet: &Packet, entry: &Entry) -> bool {
    let conditions = entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER | entry_flags::CONNECTION;
    effective_action(packet, entry) == EntryAction::Pass && entry.flags & conditions == 0
}

/// The next step of the evaluation.
enum NextStep {
    NextEntry,
    NextFilter,
    Stop,
}

impl EvalState {
    #[inline(always)]
    fn new(context: *mut Context, packet: *mut Packet) -> EvalState {
        let mut eval =
            EvalState { context, packet, audited: NO_ENTRY, decided: decision(0, NO_ENTRY as u32, 0) };
        // The verifier must not know the initial values, or it would track each value that they take.
        let zero = eval.packet().opaque_zero();
        eval.audited ^= zero;
        eval.decided ^= zero;
        eval
    }

    #[inline(always)]
    fn packet(&self) -> &Packet {
        // SAFETY: the caller passes a valid packet.
        unsafe { &*self.packet }
    }

    #[inline(always)]
    fn decision(&self) -> u64 {
        self.decided | self.audited << 32
    }

    /// Applies a matching entry. It counts last and in one place, so that few values have to survive a call on the stack.
    #[inline(always)]
    fn apply_entry(&mut self, index: u32, entry: &Entry) -> NextStep {
        if let Some(next_step) = self.skip_for_failsafe(index, entry) {
            return next_step;
        }
        let is_checked = enabled(Feature::Checks) && entry.flags & entry_flags::CHECKED != 0;
        if is_checked && checks_hold(self.context, self.packet, index) == 0 {
            return NextStep::NextEntry;
        }
        if is_exempt_from(self.packet(), index) && !simply_passes(self.packet(), entry) {
            self.decided = decision(EXEMPT, index, 0);
            return NextStep::Stop;
        }
        #[cfg(not(feature = "tc"))]
        if enabled(Feature::Connections) && !self.has_connection(entry) {
            return NextStep::NextEntry;
        }

        let action = match effective_action(self.packet(), entry) {
            EntryAction::RateLimit if self.charge_exceeds_limit(entry) => EntryAction::Drop,
            // A spared packet continues like one that is within a rate.
            #[cfg(not(feature = "tc"))]
            EntryAction::Drop if self.is_spared(index, entry) => EntryAction::RateLimit,
            action => action,
        };
        let (counted, next_step) = if entry.flags & (entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER) != 0
        {
            self.audit(index, entry, action)
        } else {
            self.enforce(index, entry, action)
        };

        if let Some(counted) = counted
            && !self.is_overridden(index, entry)
        {
            count(self.packet(), entry.slot as u32, counted);
        }
        next_step
    }

    /// Returns the next step if this entry does not apply to a packet for the failsafe, or else `None`.
    ///
    /// Of the mitigations, such a packet meets the defences and their exemptions, but not the mined patterns. An entry that the
    /// failsafe overrides can still let the packet skip later ones.
    #[inline(always)]
    fn skip_for_failsafe(&self, index: u32, entry: &Entry) -> Option<NextStep> {
        #[cfg(not(feature = "tc"))]
        if self.meets_defences() {
            if index < sparing_entries() {
                let is_pattern =
                    entry.action == EntryAction::Drop as u8 && entry.flags & entry_flags::CONNECTION == 0;
                return if is_pattern { Some(NextStep::NextEntry) } else { None };
            }
            if !crate::failsafe::yields(self.packet()) {
                return Some(NextStep::Stop);
            }
        }
        let only_steers = entry.action == EntryAction::Pass as u8 || entry.action == EntryAction::Next as u8;
        if self.is_overridden(index, entry) && !only_steers { Some(NextStep::NextEntry) } else { None }
    }

    /// Whether the packet is for the failsafe, and must first meet the defences of mitigations.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    fn meets_defences(&self) -> bool {
        defends_failsafe() && self.packet().connection & connection::DEFENDED_FAILSAFE != 0
    }

    #[inline(always)]
    fn is_overridden(&self, index: u32, entry: &Entry) -> bool {
        #[cfg(not(feature = "tc"))]
        if enabled(Feature::FailsafeRules) && self.meets_defences() && index < sparing_entries() {
            return false;
        }
        overrides(self.packet(), index, entry.flags & entry_flags::AT_FAILSAFE != 0)
    }

    /// Evaluates the match `connection`.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    fn has_connection(&self, entry: &Entry) -> bool {
        let is_untested = self.packet().connection & (connection::UNKNOWN | connection::RETRY_TESTED)
            == connection::UNKNOWN;
        if entry.flags & entry_flags::UNKNOWN != 0 && is_untested {
            test_retry(self.packet);
        }
        let required = entry.flags & entry_flags::CONNECTION;
        // The packet has the same bits as the entry, and must have each that the entry requires.
        required & !self.packet().connection as u8 == 0
    }

    /// Charges the packet to the entry's rate limit. Returns true if it exceeds the rate or its source is banned, and may add a ban.
    #[inline(always)]
    fn charge_exceeds_limit(&self, entry: &Entry) -> bool {
        #[cfg(not(feature = "tc"))]
        if enabled(Feature::Bans) {
            match super::ban::apply_ban(self.packet, entry.setting.into()) {
                super::ban::UNDECIDED => {}
                verdict => return verdict == super::ban::DROP,
            }
        }
        if !enabled(Feature::Limits)
            || limit::charge_packet(self.context, self.packet, entry.setting.into()) == 0
        {
            return false;
        }
        #[cfg(not(feature = "tc"))]
        if enabled(Feature::Bans) {
            super::ban::ban_source(self.packet, entry.setting.into());
        }
        true
    }

    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    fn is_spared(&self, index: u32, entry: &Entry) -> bool {
        enabled(Feature::FlowTable)
            && index < sparing_entries()
            && super::spare::is_spared(self.packet, entry.filter.into(), entry.flags.into()) != 0
    }

    /// Applies an entry in Audit mode. The action `RateLimit` here means that the packet is within the rate.
    #[inline(always)]
    fn audit(&mut self, index: u32, entry: &Entry, action: EntryAction) -> (Option<Counted>, NextStep) {
        if action == EntryAction::Drop && self.audited == NO_ENTRY {
            self.audited = index as u64 ^ self.packet().opaque_zero();
        }
        match action {
            EntryAction::RateLimit => (Some(Counted::Continue), NextStep::NextEntry),
            EntryAction::Count | EntryAction::Mark | EntryAction::Shape | EntryAction::Challenge => {
                (Some(Counted::Audited), NextStep::NextEntry)
            }
            _ if entry.flags & entry_flags::AUDIT_RULE != 0 => (Some(Counted::Audited), NextStep::NextEntry),
            _ => (Some(Counted::Audited), NextStep::NextFilter),
        }
    }

    /// Applies an entry that is not in Audit mode. Returns the outcome to count, if any, and the next step.
    #[inline(always)]
    fn enforce(&mut self, index: u32, entry: &Entry, action: EntryAction) -> (Option<Counted>, NextStep) {
        let (verdict, counted) = match action {
            EntryAction::Drop => (DROP, Some(Counted::Drop)),
            EntryAction::Pass => (PASS, Some(Counted::Pass)),
            // A redirect is counted once its target has been looked up.
            EntryAction::Redirect => (PASS, None),
            EntryAction::Next => return (Some(Counted::Next), NextStep::NextFilter),
            // The challenge stage counts the packet that an entry chooses.
            EntryAction::Challenge if self.packet().chosen == 0 && self.packet().test_run == 0 => {
                // SAFETY: the caller passes a valid packet.
                unsafe { &mut *self.packet }.choose(index + 1);
                return (None, NextStep::NextEntry);
            }
            EntryAction::Count
            | EntryAction::RateLimit
            | EntryAction::Mark
            | EntryAction::Shape
            | EntryAction::Challenge => {
                if action == EntryAction::Mark {
                    self.mark(entry.setting);
                } else if cfg!(feature = "tc") && action == EntryAction::Shape {
                    // SAFETY: the caller passes a valid packet.
                    unsafe { &mut *self.packet }.choose(entry.setting as u32 + 1);
                }
                return (Some(Counted::Continue), NextStep::NextEntry);
            }
        };
        self.decided = decision(verdict, index, 0);
        (counted, NextStep::Stop)
    }

    #[inline(always)]
    fn mark(&mut self, setting: u16) {
        if enabled(Feature::Marks)
            && let Some(Mark { value, mask }) = MARKS.get(setting as u32)
        {
            // SAFETY: the caller passes a valid packet.
            let packet = unsafe { &mut *self.packet };
            packet.mark = (packet.mark & !mask) | value;
            packet.mark_mask |= mask;
        }
    }
}

impl Walk<'_> {
    /// Loads the matching entries of a word, as far as `remaining` has their bits. Returns [`STOP`] behind the last word.
    #[inline(always)]
    fn go_to(&mut self, word: u32, remaining: u64) -> i64 {
        if word >= words() || word >= WORDS as u32 {
            return STOP;
        }
        // The mask repeats the bounds check, because the verifier does not propagate a comparison to every
        // copy of a value.
        let word = opaque(word as u64) as u32 & (WORDS as u32 - 1);
        self.word = word as u64;
        self.bits = self.rows.and(word, mask(word) & remaining & !self.eval.packet().opaque_zero());
        CONTINUE
    }
}
