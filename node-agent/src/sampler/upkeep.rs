//! Does the sampler's slow work on the data plane's thread: it seeds the flow table, and updates the warnings about the defences.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_datapath::Datapath;
use sluice_plan::NodePlan;
use sluice_problem::Problem;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::warnings;
use crate::datapath_thread::DatapathHandle;

/// The interval between two rounds. The data plane itself decides in which of them it seeds the table.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the plan's sender is dropped. `reapply` makes the engine apply the plan again.
pub async fn run(
    datapath: DatapathHandle,
    mut plans: watch::Receiver<Arc<NodePlan>>,
    guard_warnings: watch::Receiver<Vec<(String, Problem)>>,
    reapply: mpsc::Sender<oneshot::Sender<()>>,
) -> anyhow::Result<()> {
    loop {
        let plan = plans.borrow_and_update().clone();
        let mut problems = guard_warnings.borrow().clone();
        let work = move |datapath: &mut Datapath| {
            datapath.seed_flow_table(Instant::now());
            problems.extend(warnings::of_challenges(datapath, &plan));
            datapath.set_defence_warnings(problems)
        };
        let have_warnings_changed = datapath.call(work).await?;
        if have_warnings_changed {
            // This task needs no answer. A full queue already has such a request.
            let (done, _) = oneshot::channel();
            _ = reapply.try_send(done);
        }
        let is_closed = matches!(timeout(INTERVAL, plans.changed()).await, Ok(Err(_)));
        if is_closed {
            return Ok(());
        }
    }
}
