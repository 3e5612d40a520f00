//! Relists the desired state when this replica becomes leader.
//!
//! A follower does not act on its watch, which can go stale undetected. Planning from that state would undo changes that other
//! replicas committed in the meantime.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use sluice_index::Desired;
use tokio::sync::watch;
use tokio::time::sleep;

/// If the relist takes longer, the leader continues without the objects, because backends also fail during an API server outage.
const RELIST_TIMEOUT: Duration = Duration::from_secs(5);

pub struct RelistBarrier {
    source: watch::Receiver<Arc<Desired>>,
    /// The sequence number of the relist request.
    requested: u64,
    sender: watch::Sender<Arc<Desired>>,
}

impl RelistBarrier {
    /// Requests a relist. The returned receiver is not synced until the relist completes or times out.
    pub fn request(
        source: watch::Receiver<Arc<Desired>>,
        relist: &watch::Sender<u64>,
    ) -> (RelistBarrier, watch::Receiver<Arc<Desired>>) {
        relist.send_modify(|request| *request += 1);
        let (sender, receiver) = watch::channel(Arc::default());
        let mut barrier = RelistBarrier { source, requested: *relist.borrow(), sender };
        barrier.forward();
        (barrier, receiver)
    }

    /// Forwards the states that were listed after the request.
    pub async fn follow(mut self) -> ! {
        let mut timeout = pin!(sleep(RELIST_TIMEOUT));
        let mut has_timed_out = false;
        loop {
            tokio::select! {
                Ok(()) = self.source.changed() => {}
                () = &mut timeout, if !has_timed_out => has_timed_out = true,
                else => std::future::pending().await,
            }
            let is_listed = self.forward();
            if !is_listed && has_timed_out {
                let desired = self.source.borrow().without_objects();
                self.sender.send_replace(Arc::new(desired));
            }
        }
    }

    /// Forwards the source's state and returns true if the objects were listed since the request.
    fn forward(&mut self) -> bool {
        let desired = self.source.borrow_and_update().clone();
        let is_listed = desired.listed >= self.requested;
        if is_listed {
            self.sender.send_replace(desired);
        }
        is_listed
    }
}

#[cfg(test)]
mod tests {
    use sluice_index::SourceError;
    use tokio::time::Instant;

    use super::*;

    fn read(listed: u64, problem: &str) -> Arc<Desired> {
        let problems = vec![SourceError { place: String::new(), message: problem.to_owned() }];
        Arc::new(Desired { synced: true, problems, listed, ..Desired::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn objects_from_before_the_relist_are_not_forwarded() {
        let (source, ask) = (watch::Sender::new(read(0, "old")), watch::Sender::new(0));
        let (fresh, mut known) = RelistBarrier::request(source.subscribe(), &ask);
        tokio::spawn(fresh.follow());
        assert!(!known.borrow_and_update().synced);
        let begun = Instant::now();
        known.changed().await.unwrap();
        assert_eq!(begun.elapsed(), RELIST_TIMEOUT);
        let without = known.borrow_and_update().clone();
        assert!(without.synced && without.partial && without.problems.is_empty());
        source.send_replace(read(1, "new"));
        known.changed().await.unwrap();
        assert_eq!(*known.borrow_and_update(), read(1, "new"));
    }

    #[tokio::test]
    async fn a_source_that_needs_no_relist_is_forwarded_at_once() {
        let (source, ask) = (watch::Sender::new(read(u64::MAX, "")), watch::Sender::new(0));
        let (_fresh, known) = RelistBarrier::request(source.subscribe(), &ask);
        assert!(known.borrow().synced);
    }
}
