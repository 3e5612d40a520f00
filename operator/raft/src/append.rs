//! Sends log entries to one follower, even if the transfer outlasts openraft's RPC timeout.
//!
//! openraft cancels and repeats a call after one heartbeat interval, and sends no heartbeats while entries are pending. On a slow
//! link, a large command would never arrive and the follower would start an election. This module therefore continues a transfer
//! across repeated calls and sends heartbeats in parallel. It reports each heartbeat to openraft as a partial success with no new
//! entries.

use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use crate::config::{LogId, TypeConfig, Vote};

pub type Request = AppendEntriesRequest<TypeConfig>;
/// The follower's response, or the transport error.
pub type Answer = Result<AppendEntriesResponse<u64>, String>;

/// The heartbeat interval during a transfer. This plus one round trip must fit into openraft's RPC timeout.
const BEAT: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Appends {
    entries: Option<Sending>,
    heartbeat: Option<Sending>,
}

struct Sending {
    /// The leader's vote and the log id that precedes the entries.
    from: (Vote, Option<LogId>),
    last: Option<LogId>,
    beat_at: Instant,
    answer: AbortOnDropHandle<Answer>,
}

impl Appends {
    /// Cancel-safe: the next call resumes the transfer that `send` started.
    pub async fn append<F>(&mut self, request: Request, send: impl Fn(Request) -> F) -> Answer
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        if request.entries.is_empty() {
            return beat(&mut self.heartbeat, request, &send).await;
        }
        let (before, heartbeat) = (request.prev_log_id, Request { entries: Vec::new(), ..request });
        let Sending { answer, last, beat_at, .. } = Sending::resume(&mut self.entries, request, &send);
        let beside = async {
            sleep_until(*beat_at).await;
            *beat_at = Instant::now() + BEAT;
            beat(&mut self.heartbeat, heartbeat, &send).await
        };
        let answer = tokio::select! {
            biased;
            answer = answer => {
                let last = *last;
                *self = Appends::default();
                up_to(last, answer.map_err(|error| error.to_string())?)
            }
            // openraft cannot represent a partial success without a log id. A follower with an empty log is not a voter, so skip
            // its heartbeat.
            answer = beside, if before.is_some() => up_to(before, answer),
        };
        // The transfer meets the same conflict. Its answer would be outdated once a snapshot has filled the follower's log.
        if matches!(answer, Ok(AppendEntriesResponse::Conflict)) {
            *self = Appends::default();
        }
        answer
    }
}

impl Sending {
    /// Returns the running transfer if it is a prefix of `request`. Otherwise starts sending `request`.
    fn resume<F>(slot: &mut Option<Sending>, request: Request, send: impl Fn(Request) -> F) -> &mut Sending
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        let (from, last) =
            ((request.vote, request.prev_log_id), request.entries.last().map(|last| last.log_id));
        slot.take_if(|begun| begun.from != from || begun.last > last);
        slot.get_or_insert_with(|| {
            let answer = AbortOnDropHandle::new(tokio::spawn(send(request)));
            Sending { from, last, beat_at: Instant::now() + BEAT, answer }
        })
    }
}

async fn beat<F>(slot: &mut Option<Sending>, request: Request, send: impl Fn(Request) -> F) -> Answer
where
    F: Future<Output = Answer> + Send + 'static,
{
    let answer = (&mut Sending::resume(slot, request, send).answer).await;
    *slot = None;
    answer.map_err(|error| error.to_string())?
}

/// Limits a success to the entries that were sent, which may be fewer than openraft's latest request has.
fn up_to(sent: Option<LogId>, answer: Answer) -> Answer {
    match answer {
        Ok(AppendEntriesResponse::Success) => Ok(AppendEntriesResponse::PartialSuccess(sent)),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use AppendEntriesResponse::{PartialSuccess, Success};
    use openraft::{CommittedLeaderId, EntryPayload};
    use tokio::time::sleep;

    use super::*;
    use crate::config::Entry;

    const TRANSFER: Duration = Duration::from_millis(4_950);

    fn at(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, 1), index)
    }

    fn request(before: u64, last: u64) -> Request {
        let entry = |index| Entry { log_id: at(index), payload: EntryPayload::Blank };
        let entries = (before + 1..=last).map(entry).collect();
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(at(before)),
            entries,
            leader_commit: None,
        }
    }

    async fn slowly(request: Request) -> Answer {
        if !request.entries.is_empty() {
            sleep(TRANSFER).await;
        }
        Ok(Success)
    }

    #[tokio::test(start_paused = true)]
    async fn transfer_continues_while_the_log_grows_and_acknowledges_only_sent_entries() {
        let (mut appends, begun) = (Appends::default(), Instant::now());
        for last in 5..54 {
            assert_eq!(appends.append(request(4, last), slowly).await, Ok(PartialSuccess(Some(at(4)))));
            assert_eq!(appends.append(request(4, 4), slowly).await, Ok(Success));
        }
        assert_eq!(appends.append(request(4, 54), slowly).await, Ok(PartialSuccess(Some(at(5)))));
        assert_eq!(begun.elapsed(), TRANSFER);
    }

    #[tokio::test(start_paused = true)]
    async fn response_to_different_entries_is_ignored() {
        for (before, last) in [(3, 6), (4, 5)] {
            let mut appends = Appends::default();
            appends.append(request(4, 6), slowly).await.unwrap();
            sleep(TRANSFER).await;
            assert_eq!(
                appends.append(request(before, last), slowly).await,
                Ok(PartialSuccess(Some(at(before))))
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_conflict_is_not_repeated_after_the_follower_has_caught_up() {
        let mut appends = Appends::default();
        let without_log =
            |request| async move { slowly(request).await.map(|_| AppendEntriesResponse::Conflict) };
        assert_eq!(appends.append(request(4, 6), without_log).await, Ok(AppendEntriesResponse::Conflict));
        sleep(TRANSFER).await;
        assert_eq!(appends.append(request(4, 6), slowly).await, Ok(PartialSuccess(Some(at(4)))));
    }
}
