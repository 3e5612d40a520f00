//! What a replica does besides serving its agents: it decides, or passes on what they say to the one that does.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use sluice_distribute::Drops;
use sluice_index::Desired;
use sluice_pki::Authority;
use sluice_raft::{Lead, ProposeError, Raft};
use sluice_replicas::{Desk, Heard, Intake, Lines, relay};
use sluice_telemetry::Pulse;
use tokio::sync::{mpsc, watch};

use crate::edits::Edits;
use crate::fresh::Fresh;
use crate::publish::{Publisher, Writer};
use crate::reconcile::{Inputs, Reconciler};
use crate::signer;
use crate::taint;
use crate::view::View;
use crate::why::Question;

/// What agents say that may wait for the reconciler.
const HEARD: usize = 1024;

pub struct Duty {
    pub raft: Raft,
    pub lines: Arc<dyn Lines>,
    pub desk: Desk,
    pub drops: Drops,
    pub desired: watch::Receiver<Arc<Desired>>,
    /// Has the source list its objects anew.
    pub ask: watch::Sender<u64>,
    pub confirm: mpsc::Receiver<()>,
    pub questions: mpsc::Receiver<Question>,
    /// Beats while this replica decides.
    pub pulse: Pulse,
    /// Of an edit, about.
    pub traced_nodes: usize,
    pub intake: watch::Sender<Option<Intake>>,
    pub view: watch::Sender<Arc<View>>,
    pub writer: Arc<Writer>,
    /// Where nodes wait for their agents by a taint, the API that has them.
    pub tainted: Option<taint::Clients>,
    /// Certifies the key that plans are signed with.
    pub authority: Arc<Authority>,
}

impl Duty {
    /// Runs for ever.
    ///
    /// # Errors
    /// The store failed: nothing can be agreed any more. Or the authority certifies no key for plans.
    pub async fn run(mut self) -> anyhow::Result<Infallible> {
        loop {
            let lead = tokio::select! {
                biased;
                lead = self.raft.lead() => lead?,
                never = relay(&self.raft, &*self.lines, &self.desk, &self.drops) => match never {},
            };
            tracing::info!(term = lead.term(), "this replica decides");
            let outcome = self.decide(&lead).await;
            self.pulse.rest();
            self.intake.send_replace(None);
            // What this replica knew is not the truth any more.
            self.view.send_replace(Arc::default());
            self.writer.retire();
            if let Err(error) = outcome
                && !matches!(error.downcast_ref(), Some(ProposeError::Overtaken))
            {
                return Err(error);
            }
            tracing::info!(term = lead.term(), "this replica decides no more");
        }
    }

    /// Until this replica leads no more. While no quorum confirms that it does, all of it stands still: a busy machine costs a
    /// moment, and not what the agents have said.
    async fn decide(&mut self, lead: &Lead) -> anyhow::Result<()> {
        let view = self.view.clone();
        let (former, former_nodes) = mpsc::channel(1);
        let mut publisher =
            Publisher::new(self.writer.clone(), self.view.subscribe(), self.desired.clone(), former);
        let mut deciding = pin!(self.decide_confirmed(lead, former_nodes));
        loop {
            tokio::select! {
                biased;
                () = lead.lapsed() => {}
                outcome = &mut deciding => return outcome,
                // A write that hangs ends with the lead: it must not arrive when another replica has written.
                () = publisher.run() => return Ok(()),
            }
            // Another may decide, and know better.
            let shown = view.send_replace(Arc::default());
            if !lead.renewed().await {
                return Ok(());
            }
            view.send_replace(shown);
            tracing::info!(
                term = lead.term(),
                "this replica decides on: a quorum was out of reach for a moment"
            );
        }
    }

    async fn decide_confirmed(
        &mut self,
        lead: &Lead,
        former_nodes: mpsc::Receiver<BTreeSet<String>>,
    ) -> anyhow::Result<()> {
        let (hear, heard) = mpsc::channel(HEARD);
        let (own, mut said) = mpsc::channel(1);
        let unheard = self.desk.unheard();
        let _listening = self.desk.listen(own);
        self.intake.send_replace(Some(Intake { heard: hear.clone(), drops: self.drops.clone() }));
        let edits = Edits::new(self.traced_nodes);
        let reconciler = Reconciler::new(lead.clone(), unheard, self.view.clone(), self.pulse.clone(), edits);
        let (fresh, mut desired) = Fresh::ask(self.desired.clone(), &self.ask);
        let (confirm, questions) = (&mut self.confirm, &mut self.questions);
        let inputs = Inputs { desired: &mut desired, former_nodes, agents: heard, confirm, questions };
        let own = async {
            while let Some(event) = said.recv().await {
                if hear.send(Heard::Agent { replica: 0, event }).await.is_err() {
                    break;
                }
            }
            std::future::pending().await
        };
        let tainting = async {
            match self.tainted.clone() {
                Some(clients) => taint::keep(clients, self.view.subscribe()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            reconciled = reconciler.run(inputs) => match reconciled? {},
            never = fresh.follow() => match never {},
            kept = signer::keep(lead, &self.authority) => match kept? {},
            never = own => never,
            never = tainting => match never {},
        }
    }
}
