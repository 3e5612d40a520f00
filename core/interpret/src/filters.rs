//! The filters of an interface, highest priority first: the first match decides.

use sluice_policy::{Action, AttachMode, Filter, LaterFragments, Malformed, Mark, Mode, Rule};

use crate::context::NodeContext;
use crate::failsafe::Yielding;
use crate::interfaces::selects;
use crate::limits::Arrival;
use crate::outcome::{
    Counted, DEFAULT_NAME, DecidedBy, ESTABLISHED_NAME, MALFORMED_NAME, Matched, Outcome, Stage, Verdict,
};
use crate::packet::Packet;
use crate::rejection;
use crate::trace::Watch;

/// The packet that the filters judge.
pub(crate) struct Subject<'p> {
    pub packet: &'p Packet<'p>,
    /// Set if the failsafe passes the packet unless certain rules decide otherwise.
    pub yielding: Option<Yielding>,
}

pub(crate) fn run<'w>(
    context: &'w NodeContext,
    interface: &str,
    subject: &Subject,
    arrival: &mut Arrival<'_>,
    outcome: &mut Outcome<'w>,
    watch: &mut Watch<'w>,
) {
    let applies = |filter: &&Filter| {
        filter.hook == context.hook && selects(&filter.selected_interfaces(), context, interface)
    };
    let mut filters: Vec<&Filter> = context.filters.iter().filter(applies).collect();
    // Offloaded filters come first, because they run in the NIC.
    filters.sort_by_cached_key(|&filter| (filter.attach != AttachMode::Offload, filter.run_order()));
    for filter in filters {
        let flow = match filter.mode {
            Mode::Enforce => enforce(context, filter, subject, arrival, outcome, watch),
            Mode::Audit => audit(context, filter, subject, arrival, outcome, watch),
        };
        if flow == Flow::Decided {
            return;
        }
    }
}

#[derive(PartialEq, Eq)]
enum Flow {
    Decided,
    NextFilter,
}

fn enforce<'w>(
    context: &'w NodeContext,
    filter: &'w Filter,
    subject: &Subject,
    arrival: &mut Arrival<'_>,
    outcome: &mut Outcome<'w>,
    watch: &mut Watch<'w>,
) -> Flow {
    let Some(hit) = first_match(context, filter, subject, arrival, outcome, watch) else {
        return Flow::NextFilter;
    };
    let (verdict, counted) = match hit.action {
        Action::Pass => (Verdict::Pass, Counted::Pass),
        Action::Drop | Action::Reject => (Verdict::Drop, Counted::Drop),
        Action::Redirect(_) => (Verdict::Redirect, Counted::Redirect),
        Action::Next
        | Action::Count
        | Action::RateLimit(_)
        | Action::Mark(_)
        | Action::Shape(_)
        | Action::Challenge => {
            outcome.count_hit(filter, &hit, Counted::Next);
            return Flow::NextFilter;
        }
    };
    outcome.count_hit(filter, &hit, counted);
    outcome.verdict = verdict;
    outcome.rejection = rejection::answer(hit.action, subject.packet);
    outcome.stage = hit.stage;
    outcome.policy = Some(&filter.object);
    outcome.rule = (hit.stage == Stage::Filter).then_some(hit.name);
    outcome.mode = Some(Mode::Enforce);
    Flow::Decided
}

/// A filter in Audit mode records its result, but does not affect the verdict.
fn audit<'w>(
    context: &'w NodeContext,
    filter: &'w Filter,
    subject: &Subject,
    arrival: &mut Arrival<'_>,
    outcome: &mut Outcome<'w>,
    watch: &mut Watch<'w>,
) -> Flow {
    if let Some(hit) = first_match(context, filter, subject, arrival, outcome, watch) {
        outcome.count_hit(filter, &hit, Counted::Audited);
        outcome.audit(filter, hit.name, hit.action);
    }
    Flow::NextFilter
}

struct Hit<'w> {
    name: &'w str,
    action: Action,
    stage: Stage,
    /// The failsafe overrides the entry, which therefore only ends the evaluation and counts nothing.
    is_overridden: bool,
}

/// Returns the first of these that applies: `allowEstablished`, a terminal rule, the malformed setting, the
/// default action. Records the effects of the non-terminal and audited rules that match before it.
fn first_match<'w>(
    context: &'w NodeContext,
    filter: &'w Filter,
    subject: &Subject,
    arrival: &mut Arrival<'_>,
    outcome: &mut Outcome<'w>,
    watch: &mut Watch<'w>,
) -> Option<Hit<'w>> {
    let &Subject { packet, yielding } = subject;
    let by_setting =
        |name, action, stage| Some(Hit { name, action, stage, is_overridden: yielding.is_some() });
    if filter.allow_established && context.is_established(packet) {
        return by_setting(ESTABLISHED_NAME, Action::Pass, Stage::Established);
    }
    for rule in &filter.rules {
        let is_overridden = yielding.is_some_and(|yielding| !yielding.yields_to(filter, rule));
        let only_steers = rule.mode == Mode::Enforce && matches!(rule.action, Action::Pass | Action::Next);
        if is_overridden && !only_steers {
            continue;
        }
        let is_match = watch.evaluate(&context.sets, filter, rule, packet);
        if !is_match {
            continue;
        }
        let action = effective_action(filter, rule, packet, arrival);
        if rule.mode == Mode::Enforce && !action.continues() {
            return Some(Hit { name: &rule.name, action, stage: Stage::Filter, is_overridden });
        }
        // A packet within the rate counts as `Continue` even in Audit mode.
        let is_within_rate = matches!(action, Action::RateLimit(_));
        let audited = !is_within_rate && (rule.mode == Mode::Audit || filter.mode == Mode::Audit);
        outcome.count(filter, &rule.name, if audited { Counted::Audited } else { Counted::Continue });
        outcome.audit(filter, &rule.name, action);
        if !audited && let Action::Mark(mark) = action {
            outcome.mark(mark);
        }
    }
    if packet.malformed && filter.malformed == Malformed::Drop {
        return by_setting(MALFORMED_NAME, Action::Drop, Stage::Malformed);
    }
    let is_skipped = yielding.is_some() && filter.default_action != Action::Pass;
    if filter.default_action == Action::Next || is_skipped {
        return None;
    }
    by_setting(DEFAULT_NAME, filter.default_action, Stage::Default)
}

/// Charges the packet to the rule's rate limit, if it has one.
///
/// Returns the rule's action, or Drop if `laterFragments` or an exceeded rate requires it.
fn effective_action(filter: &Filter, rule: &Rule, packet: &Packet, arrival: &mut Arrival<'_>) -> Action {
    let drops_later = rule.later_fragments == LaterFragments::Drop && rule.matches.has_layer4_fields();
    if drops_later && packet.is_later_fragment() {
        return Action::Drop;
    }
    if let Action::RateLimit(limit) = rule.action {
        let is_within_rate = arrival.try_charge(filter, rule, &limit, packet);
        if !is_within_rate {
            return Action::Drop;
        }
    }
    rule.action
}

impl<'w> Outcome<'w> {
    fn count(&mut self, filter: &'w Filter, name: &'w str, counted: Counted) {
        self.matched.push(Matched { entry: DecidedBy { policy: &filter.object, name }, counted });
    }

    fn count_hit(&mut self, filter: &'w Filter, hit: &Hit<'w>, counted: Counted) {
        if !hit.is_overridden {
            self.count(filter, hit.name, counted);
        }
    }

    /// Later marks overwrite the bits in their mask.
    fn mark(&mut self, Mark { value, mask }: Mark) {
        self.mark = Mark { value: (self.mark.value & !mask) | value, mask: self.mark.mask | mask };
    }

    /// Records the first entry that would have dropped the packet outside Audit mode.
    fn audit(&mut self, filter: &'w Filter, name: &'w str, action: Action) {
        if action.drops() && self.audited.is_none() {
            self.audited = Some(DecidedBy { policy: &filter.object, name });
        }
    }
}
