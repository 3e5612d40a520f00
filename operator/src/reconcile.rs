//! The one task that holds the index and the book, and decides when to plan.
//!
//! # Expected flow
//! desired state, greetings or health change → snapshot → plans → agreed → served (by the distribution server, which
//! follows the agreed state on its own). Verdicts and reports only change what is said.

mod agents;
mod former;
pub(crate) mod saved;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use sluice_feed::KnownFeeds;
use sluice_index::{Desired, Index, IndexState};
use sluice_plan::{Epoch, encode};
use sluice_raft::{Bytes, Command, Lead, ProposeError, SCHEMAS, SUCCESSORS};
use sluice_replicas::Heard;
use sluice_status::{Book, JOINING_MS};
use sluice_telemetry::Pulse;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::backends::{self, Unhealthy, Votes};
use crate::clock::{Moment, now, steady};
use crate::edits::{Edits, versions};
use crate::feeds::{self, FeedDesk};
use crate::lints::Lints;
use crate::meant::Meant;
use crate::planner::{self, Planned};
use crate::revisions;
use crate::rollouts::cut_off;
use crate::streams::Streams;
use crate::view::{View, view};
use crate::why::{Known, Question};

use agents::is_join;
use former::Former;
use saved::INDEX;

/// The view follows what agents say, but not sooner than this after the last,
const SHOW: Duration = Duration::from_millis(5);
/// and so that making it takes at most one part in so many of the time, however large the fleet.
const SHOW_SHARE: u32 = 10;
/// Where nobody says anything it is made anew when the passing of time changes it, and this often in any case.
const SHOW_ANYWAY: Duration = Duration::from_secs(30);
/// Several causes within this become one plan,
const GATHER: Duration = Duration::from_millis(5);
/// and nodes that join wait until so many times as long as the last plan took has passed: a fleet is planned for in few steps.
const PLAN_SHARE: u32 = 3;
/// They wait for this for each node that is connected, too: every stream looks whether an epoch is news to its node.
const LOOK: Duration = Duration::from_micros(20);

pub struct Reconciler {
    lead: Lead,
    /// For how long nobody decided before, as far as it is known.
    unheard: Option<Duration>,
    /// How much of what the lead had lapsed the book knows of.
    lapses: Duration,
    index: Index,
    book: Book,
    streams: Streams,
    /// Nodes that the cluster has; `None` where nodes are whoever joins.
    existing: Option<BTreeSet<String>>,
    /// Nodes that enforce what this store never agreed on.
    ahead: BTreeMap<String, Epoch>,
    planned: Planned,
    /// Backends that the plans leave out, by balancer uid.
    unhealthy: Unhealthy,
    lints: Lints,
    shown: Instant,
    /// What the last view took to make.
    show_took: Duration,
    /// When it will be another although nobody said anything.
    turns_at: Option<i64>,
    /// No plan is made before for nodes that join.
    join_not_before: Instant,
    view: watch::Sender<Arc<View>>,
    /// The source was read.
    synced: bool,
    /// And planned for: before, selectors may be held against labels that nobody said yet.
    has_planned: bool,
    /// Nodes that had an agent, though this store may never have heard of them.
    former: Former,
    feeds: FeedDesk,
    pulse: Pulse,
    edits: Edits,
}

/// What reaches the reconciler.
pub struct Inputs<'a> {
    pub desired: &'a mut watch::Receiver<Arc<Desired>>,
    /// Come once: those that have a status.
    pub former_nodes: mpsc::Receiver<BTreeSet<String>>,
    pub agents: mpsc::Receiver<Heard>,
    /// Confirmations that a mass deletion was meant.
    pub confirm: &'a mut mpsc::Receiver<()>,
    pub questions: &'a mut mpsc::Receiver<Question>,
}

impl Reconciler {
    /// Starts from what was agreed before this replica came to decide. `unheard` is for how long nobody did.
    pub fn new(
        lead: Lead,
        unheard: Option<Duration>,
        view: watch::Sender<Arc<View>>,
        pulse: Pulse,
        edits: Edits,
    ) -> Reconciler {
        let agreed = lead.raft().state().borrow().clone();
        let state = agreed.blobs.get(INDEX).map_or_else(IndexState::default, |bytes| saved::read(bytes));
        let mut book = Book::default();
        for name in state.nodes.keys() {
            book.expect(name, unheard, steady());
        }
        backends::recall(&mut book, &agreed);
        let index = Index::restore(state).with_contents(feeds::contents(&agreed));
        let former = Former::new(!index.state().nodes.is_empty(), steady());
        let (mut planned, mut lints) = (Planned::agreed(index.snapshot(), &agreed), Lints::default());
        planned.warnings = lints.of(&index, &planned.snapshot);
        planned.meant = Meant::of(&planned);
        Reconciler {
            lead,
            unheard,
            lapses: Duration::ZERO,
            planned,
            unhealthy: Unhealthy::new(),
            lints,
            index,
            book,
            streams: Streams::default(),
            existing: None,
            ahead: BTreeMap::new(),
            shown: Instant::now(),
            show_took: Duration::ZERO,
            turns_at: None,
            join_not_before: Instant::now(),
            view,
            synced: false,
            has_planned: false,
            former,
            feeds: FeedDesk::default(),
            pulse,
            edits,
        }
    }

    /// Runs until it is dropped.
    ///
    /// # Errors
    /// The store failed, or another replica may decide: nothing can be agreed any more.
    pub async fn run(mut self, mut inputs: Inputs<'_>) -> Result<Infallible, ProposeError> {
        self.index.set_time(now());
        let mut fed = self.feeds.open(&self.lead.raft().state().borrow());
        self.take_desired(inputs.desired, &fed);
        let mut plan_at = self.synced.then(Instant::now);
        self.show();
        let mut is_news = false;
        loop {
            self.pulse.beat();
            let (mut joins, mut shown) = (false, false);
            let changed = tokio::select! {
                // What agents say comes last: there is always more of it.
                biased;
                Ok(()) = inputs.desired.changed() => self.take_desired(inputs.desired, &fed),
                Ok(()) = fed.changed() => {
                    let known = fed.borrow_and_update().clone();
                    self.feeds.keep(&self.lead, &known).await?;
                    self.index.set_feeds(self.feeds.states(&self.index, &known))
                }
                () = sleep_until(self.expiry_at()), if self.index.next_expiry().is_some() => {
                    self.index.set_time(now())
                }
                Some(nodes) = inputs.former_nodes.recv() => {
                    self.former.told(!nodes.is_empty());
                    self.expect_former(&nodes)
                }
                Some(()) = inputs.confirm.recv(), if self.synced => self.index.confirm_mass_deletion(),
                Some(question) = inputs.questions.recv() => {
                    self.answer(question);
                    false
                }
                () = sleep_until(plan_at.unwrap_or_else(Instant::now)), if plan_at.is_some() => {
                    (plan_at, shown) = (None, true);
                    self.plan().await?
                }
                // What waits to be planned is not shown: the plans in force are not its plans.
                () = sleep_until(self.show_at(is_news)), if plan_at.is_none() => {
                    shown = true;
                    self.show()
                }
                Some(heard) = inputs.agents.recv() => {
                    joins = is_join(&heard);
                    self.hear(heard)
                }
            };
            // What changes no plan may still be told: a refusal, or when a feed was fetched.
            is_news = !shown;
            // Before the source has spoken the agreed plans stay as they are.
            if changed && self.synced {
                let gathered = Instant::now() + GATHER;
                let due = if joins { gathered.max(self.join_not_before) } else { gathered };
                plan_at = Some(plan_at.map_or(due, |at| at.min(due)));
            }
        }
    }

    fn take_desired(
        &mut self,
        desired: &mut watch::Receiver<Arc<Desired>>,
        fed: &watch::Receiver<Arc<KnownFeeds>>,
    ) -> bool {
        let desired = desired.borrow_and_update().clone();
        // Half a list of objects is no list: what was agreed before stays.
        if !desired.synced || self.index.doubts(&desired) {
            return false;
        }
        let is_first = !std::mem::replace(&mut self.synced, true);
        self.existing = desired.nodes.as_ref().map(|nodes| nodes.keys().cloned().collect());
        let forgot = self.forget_deleted_nodes();
        let before = versions(&self.index);
        let changed = self.index.update(desired) || forgot;
        if is_first {
            self.note_all_overdue();
        }
        self.edits.begin(&before, &self.index);
        self.feeds.want(&self.index);
        self.index.set_feeds(self.feeds.states(&self.index, &fed.borrow())) || changed || is_first
    }

    /// When the next entry of a set leaves it.
    fn expiry_at(&self) -> Instant {
        Instant::now() + self.index.next_expiry().map_or(Duration::ZERO, |at| left(at, now()))
    }

    /// True if rollouts go on at once.
    async fn plan(&mut self) -> Result<bool, ProposeError> {
        let begun = Instant::now();
        let agreed = self.lead.raft().state().borrow().clone();
        self.index.begin_rollouts(steady());
        if self.follows_lost_store(&agreed) {
            self.index.take_as_spread();
            if !self.former.is_stored() {
                self.index.take_as_former();
            }
        }
        let snapshot = self.index.snapshot();
        let compiling = self.edits.step("compile");
        self.unhealthy = Votes::count(&snapshot, &self.planned.rings, &self.book, steady()).unhealthy;
        self.planned = planner::plan(snapshot, &agreed, &self.unhealthy);
        drop(compiling);
        let committing = self.edits.step("commit");
        for blobs in self.planned.shards(&agreed) {
            self.lead.propose(Command::PutBlobs { blobs }).await?;
        }
        let (classes, sets) = self.planned.fleet(&agreed);
        self.index.set_in_force(self.planned.in_force(), self.planned.filters_in_force());
        let mut blobs = revisions::new(&self.index, &agreed, now());
        // With the plans: a restart never finds newer policies beside older plans.
        blobs.insert(INDEX.to_owned(), Bytes::from(saved::write(self.index.state())));
        blobs.insert(SCHEMAS.to_owned(), self.planned.schemas.encoded());
        if !self.planned.successors.is_empty() || agreed.blobs.contains_key(SUCCESSORS) {
            blobs.insert(SUCCESSORS.to_owned(), self.planned.successors.encoded());
        }
        blobs.extend(self.edits.blob(&self.planned, &agreed));
        let command = Command::PutFleet {
            classes,
            sets,
            node_class: self.planned.node_class.clone(),
            rings: Bytes::from(encode(&self.planned.rings)),
            blobs,
        };
        let applied = self.lead.propose(command).await?;
        drop(committing);
        self.has_planned = true;
        self.edits.agreed(applied.epoch);
        let outdated = revisions::outdated(&self.index, &self.lead.raft().state().borrow());
        for key in outdated {
            self.lead.propose(Command::RemoveBlob { key }).await?;
        }
        self.join_not_before =
            Instant::now() + (begun.elapsed() * PLAN_SHARE).max(LOOK * self.streams.open());
        // Behind the agreement: nodes do not wait for warnings.
        self.planned.warnings = self.lints.of(&self.index, &self.planned.snapshot);
        self.planned.meant = Meant::of(&self.planned);
        tracing::info!(epoch = %applied.epoch, classes = self.planned.classes.len(), "plans agreed");
        Ok(self.show())
    }

    /// By what was shown last: what waits to be planned is not known of any node yet.
    fn answer(&self, question: Question) {
        let Reconciler { index, planned, book, ahead, .. } = self;
        let view = &self.view.borrow();
        let answer = Known { index, planned, book, ahead, view }.answer(&question.key, &question.node);
        // Who asked may have hung up.
        _ = question.answer.send(answer);
    }

    fn show_at(&self, is_news: bool) -> Instant {
        let soonest = self.shown + SHOW.max(self.show_took * SHOW_SHARE);
        let turn = self.turns_at.map(|at| soonest.max(Instant::now() + left(at, steady())));
        turn.into_iter().chain(is_news.then_some(soonest)).fold(self.shown + SHOW_ANYWAY, Instant::min)
    }

    /// Says what is known, and takes rollouts on by it. True if the plans have to follow.
    fn show(&mut self) -> bool {
        let (begun, at) = (Instant::now(), Moment::now());
        let now = at.steady;
        let lapses = self.lead.lapses();
        if lapses > self.lapses {
            self.book.deaf((lapses - self.lapses).as_millis() as i64, now);
            self.lapses = lapses;
        }
        let epoch = self.lead.raft().state().borrow().epoch;
        let seen = self.planned.meant.rolling.seen(&self.book, now);
        let mut shown = view(&self.index, &self.planned, &self.book, &seen, &self.ahead, epoch, at);
        shown.settled &= self.former.is_told();
        // Before a plan, selectors may be held against labels that nobody said yet.
        shown.all_known = self.has_planned && self.former.all_known(now);
        shown.edits = self.edits.settled(&shown.objects);
        // Who fell silent for good has no say any more.
        let others_are_ill = self.has_planned && shown.unhealthy != self.unhealthy;
        self.view.send_replace(Arc::new(shown));
        let mut moved = false;
        if self.has_planned {
            moved = self.index.observe_rollouts(&seen, now);
            cut_off(&seen).into_iter().for_each(|(node, by)| self.book.cut_off(node, by));
        }
        let wave = self.index.next_wave(now);
        let all_back = Some(self.former.all_back()).filter(|at| *at > now);
        let overdue = self.index.awaited().map(|(_, node)| now + (node.since + JOINING_MS - at.wall));
        let overdue = overdue.filter(|at| *at > now).min();
        self.turns_at = self.book.turns_at(now).into_iter().chain(wave).chain(all_back).chain(overdue).min();
        self.shown = Instant::now();
        self.show_took = self.shown - begun;
        moved || others_are_ill
    }
}

/// What is left until `at`.
fn left(at: i64, now: i64) -> Duration {
    Duration::from_millis((at - now).max(0).unsigned_abs())
}
