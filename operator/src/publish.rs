//! Writes status: on change only, each object at most once a second; and tells of what changed.

mod outlet;
mod statuses;
mod turns;

pub use outlet::Writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_crds::Kind;
use sluice_index::{Desired, ObjectKey};
use sluice_status::{Change, News, NodeState, Notices, Pace};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use crate::clock::steady;
use crate::view::View;
use statuses::{Said, Statuses};
use turns::{behind, in_turn};

const ROUND: Duration = Duration::from_millis(200);
/// Writes in any second: a budget that an API server does not feel.
const PER_SECOND: usize = 50;
/// To look at a view takes at most one part in so many of the time.
const SHARE: u32 = 20;

pub struct Publisher {
    writer: Arc<Writer>,
    view: watch::Receiver<Arc<View>>,
    desired: watch::Receiver<Arc<Desired>>,
    /// Takes the names of the nodes that have a status already.
    former: mpsc::Sender<BTreeSet<String>>,
    /// After how many outages of the source the statuses that are there were read, if they were.
    found_after: Option<u64>,
    /// By whoever decided before, until this replica has others.
    statuses: Statuses,
    pace: Pace,
    news: News,
    /// By name, what is written of a node as it stands.
    settled: BTreeMap<String, Arc<NodeState>>,
    /// The policy and the node whose turn it was last.
    last: (Option<ObjectKey>, Option<String>),
    /// By name, how often each kind of drift on a node was told of.
    drift_told: BTreeMap<String, BTreeMap<String, u64>>,
    problems: Vec<String>,
}

impl Publisher {
    pub fn new(
        writer: Arc<Writer>,
        view: watch::Receiver<Arc<View>>,
        desired: watch::Receiver<Arc<Desired>>,
        former: mpsc::Sender<BTreeSet<String>>,
    ) -> Publisher {
        Publisher {
            writer,
            view,
            desired,
            former,
            found_after: None,
            statuses: Statuses::default(),
            pace: Pace::new(PER_SECOND),
            news: News::default(),
            settled: BTreeMap::new(),
            last: (None, None),
            drift_told: BTreeMap::new(),
            problems: Vec::new(),
        }
    }

    /// Runs until the view ends. It can be dropped at any time and run again.
    pub async fn run(&mut self) {
        // All of it is written.
        let mut done: Option<Arc<View>> = None;
        let mut pause = ROUND;
        loop {
            let outages = self.desired.borrow().outages;
            if self.found_after != Some(outages) {
                self.find_written().await;
                (self.found_after, done) = (Some(outages), None);
            }
            sleep(pause).await;
            if self.view.has_changed().is_err() {
                return;
            }
            self.tell().await;
            let view = self.view.borrow().clone();
            // After a restart nobody was heard of yet: what was written before is nearer to the truth.
            if !view.settled || done.as_ref().is_some_and(|done| Arc::ptr_eq(done, &view)) {
                continue;
            }
            let begun = Instant::now();
            let policies = if view.all_known { self.policies(&view) } else { Vec::new() };
            let nodes = self.nodes(&view);
            pause = ROUND.max(begun.elapsed() * SHARE);
            done = (policies.is_empty() && nodes.is_empty()).then(|| view.clone());
            view.end_edits(|key| view.all_known && policies.iter().all(|said| said.key != *key));
            self.write_due(in_turn(self.due(policies), self.due(nodes)), &view).await;
            self.note_drift(&view);
            self.remove_gone(&view).await;
            self.write_problems(&view);
        }
    }

    /// Another replica may have written, or a store was put back: what is there and is true needs no word.
    async fn find_written(&mut self) {
        let found = loop {
            match self.writer.found().await {
                Ok(found) => break found,
                Err(error) => tracing::warn!(%error, "statuses cannot be read; tried again"),
            }
            sleep(Duration::from_secs(1)).await;
        };
        self.statuses = Statuses::of(found);
        self.settled.clear();
        if self.found_after.is_none() {
            let nodes = self.statuses.keys().filter(|key| key.kind == Kind::XdpNode.name());
            // Nobody waits for it where this replica decides no more.
            _ = self.former.send(nodes.map(|key| key.name.clone()).collect()).await;
        }
    }

    async fn write_due(&mut self, unwritten: impl Iterator<Item = Said>, view: &View) {
        for said in unwritten {
            if !self.pace.take(&said.key, Instant::now().into_std()) {
                continue;
            }
            if said.key.kind == Kind::XdpNode.name() {
                self.last.1 = Some(said.key.name.clone());
            } else {
                self.last.0 = Some(said.key.clone());
            }
            match self.write(&said).await {
                Ok(Some(uid)) => {
                    view.end_edits(|key| *key == said.key);
                    self.wrote(said, uid);
                }
                // The next round makes it anew.
                Ok(None) => self.statuses.remove(&said.key),
                Err(error) => {
                    tracing::warn!(object = %said.key, %error, "status not written; tried again");
                    // It may be the API server that is away, for all of them.
                    return;
                }
            }
        }
    }

    fn due(&self, unwritten: Vec<Said>) -> Vec<Said> {
        unwritten.into_iter().filter(|said| !self.statuses.rests(said)).collect()
    }

    /// The object's uid; `None` if it is an XdpNode that somebody deleted. A policy is gone when its source says so.
    async fn write(&self, said: &Said) -> anyhow::Result<Option<String>> {
        let is_node = said.key.kind == Kind::XdpNode.name();
        let known = self.statuses.uid(&said.key).map(str::to_owned);
        let made = match known {
            None if is_node => self.writer.create_node(&said.key.name).await?,
            known => known.unwrap_or_default(),
        };
        let is_there = self.writer.write(&said.key, &said.uid, &said.status).await?;
        let uid = if said.uid.is_empty() { made } else { said.uid.clone() };
        Ok((is_there || !is_node).then_some(uid))
    }

    fn wrote(&mut self, said: Said, uid: String) {
        let Said { key, status, .. } = said;
        let before = self.statuses.get(&key, &uid);
        for notice in Notices::new(&key, &uid).of_change(before.as_ref(), &status) {
            self.news.add(notice, Instant::now().into_std());
        }
        self.statuses.insert(key, uid, &status);
    }

    /// Those whose statuses were not written yet, or otherwise.
    fn policies(&self, view: &View) -> Vec<Said> {
        let now = jiff::Timestamp::now();
        let policies = behind(&view.objects, self.last.0.as_ref());
        let policies =
            policies.map(|(key, (placed, state))| self.statuses.of_object(key, placed, state, now));
        policies.filter(|said| said.change != Change::Nothing).collect()
    }

    /// The next of them, likewise: no more of those that are due than a second has room for.
    fn nodes(&mut self, view: &View) -> Vec<Said> {
        let (now, steady) = (jiff::Timestamp::now(), steady());
        let (mut unwritten, mut due, last) = (Vec::new(), 0, self.last.1.clone());
        for (name, node) in behind(&view.nodes, last.as_ref()) {
            if due == PER_SECOND {
                break;
            }
            if self.settled.get(name).is_some_and(|settled| Arc::ptr_eq(settled, node)) {
                continue;
            }
            let said = self.statuses.of_node(name, node, now, steady);
            if said.change != Change::Nothing {
                self.settled.remove(name);
                due += usize::from(!self.statuses.rests(&said));
                unwritten.push(said);
            } else if node.connected || node.is_silent(steady) {
                self.settled.insert(name.clone(), node.clone());
            }
        }
        unwritten
    }

    async fn remove_gone(&mut self, view: &View) {
        let gone: Vec<ObjectKey> =
            self.statuses.keys().filter(|key| self.is_gone(key, view)).cloned().collect();
        for key in gone {
            match self.writer.remove(&key).await {
                Ok(()) => {
                    self.statuses.remove(&key);
                    self.settled.remove(&key.name);
                    self.drift_told.remove(&key.name);
                }
                Err(error) => tracing::warn!(object = %key, %error, "status not removed; tried again"),
            }
        }
    }

    /// A node that the cluster has may yet be heard of.
    fn is_gone(&self, key: &ObjectKey, view: &View) -> bool {
        if key.kind != Kind::XdpNode.name() {
            return !view.objects.contains_key(key);
        }
        let exists = self.desired.borrow().nodes.as_ref().is_some_and(|nodes| nodes.contains_key(&key.name));
        !view.nodes.contains_key(&key.name) && !exists
    }

    /// Once the node has an object that it can be told of.
    fn note_drift(&mut self, view: &View) {
        let drifting = view.nodes.iter().filter(|(_, node)| !node.drift.is_empty());
        for (name, node) in drifting {
            let key = ObjectKey::new(Kind::XdpNode, "", name);
            let Some(uid) = self.statuses.uid(&key) else { continue };
            let told = self.drift_told.entry(name.clone()).or_default();
            let known = |what: &str| told.get(what).copied().unwrap_or_default();
            for notice in Notices::new(&key, uid).of_drift(node, known) {
                self.news.add(notice, Instant::now().into_std());
            }
            told.extend(node.drift.iter().map(|(what, drift)| (what.clone(), drift.times)));
        }
    }

    async fn tell(&mut self) {
        while let Some(notice) = self.news.next(Instant::now().into_std()) {
            if let Err(error) = self.writer.tell(&notice).await {
                tracing::warn!(object = %notice.object, reason = notice.reason, %error, "an event is lost");
                return;
            }
        }
        let left_out = self.news.take_left_out();
        if left_out > 0 {
            tracing::info!(left_out, "more events than anybody would read; statuses say how things are");
        }
    }

    fn write_problems(&mut self, view: &View) {
        let problems: Vec<String> = view.problems.iter().map(ToString::to_string).collect();
        if problems == self.problems {
            return;
        }
        for problem in problems.iter().filter(|problem| !self.problems.contains(problem)) {
            tracing::warn!(%problem, "not in force; the last good version is");
        }
        self.writer.write_problems(&problems);
        self.problems = problems;
    }
}
