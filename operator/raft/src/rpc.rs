//! The RPCs between replicas. A request names its target cluster and replica, because an address can be reused by another replica
//! but an identity cannot.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::{LogId, SnapshotMeta, TypeConfig, Vote};
use crate::{Applied, Command, Identity};

#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// `None` addresses whichever replica answers.
    pub to: Option<Identity>,
    pub call: Call,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Call {
    /// Asks for the replica's identity.
    Who,
    /// Asks to join the cluster. The caller has no store yet and listens at `address`.
    Join {
        address: String,
    },
    Append(AppendEntriesRequest<TypeConfig>),
    Vote {
        vote: Vote,
        last_log_id: Option<LogId>,
    },
    Snapshot {
        vote: Vote,
        meta: SnapshotMeta,
        state: Bytes,
    },
    Propose(Command),
    /// Asks for the commit index, confirmed by a quorum.
    Agreed,
    /// Announces a successor that has continued from a [`Backup`](crate::Backup), with its epoch.
    Supersede(sluice_plan::Epoch),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The replica has no store yet.
    Empty,
    /// The replica's identity. This is also the reply to a request that was addressed to another replica.
    Is(Identity),
    /// The identity that was assigned to the caller.
    Joined(Identity),
    Append(Appended),
    Vote(VoteResponse<TypeConfig>),
    Snapshot(SnapshotResponse<TypeConfig>),
    Proposed(Applied),
    /// The commit index, or `None` if the log is empty.
    Agreed(Option<u64>),
    /// Redirects to the leader's address. `None` means that there is no leader and the caller should retry.
    Elsewhere(Option<String>),
    Refused(String),
}

/// A follower's reply to [`Call::Append`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Appended {
    All,
    /// The follower has accepted only the entries up to this one.
    UpTo(Option<LogId>),
    /// The follower's log lacks the entry that precedes the request's entries.
    Conflict,
    HigherVote(Vote),
}

impl Appended {
    /// Converts openraft's result on the follower. `last_sent` is the position at which the request ends.
    pub fn from_result(result: AppendResult<TypeConfig>, last_sent: Option<LogId>) -> Appended {
        match result {
            Ok(accepted) if accepted == last_sent => Appended::All,
            Ok(accepted) => Appended::UpTo(accepted),
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        }
    }

    /// Converts the reply for openraft on the leader. Returns `None` if the reply cannot belong to a request with these positions.
    pub fn into_result(
        self,
        preceding: Option<LogId>,
        last_sent: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        match self {
            Appended::All => Some(Ok(last_sent)),
            Appended::UpTo(accepted) if (preceding..=last_sent).contains(&accepted) => Some(Ok(accepted)),
            Appended::UpTo(_) => None,
            Appended::Conflict => Some(Err(AppendError::Conflict { log_id: preceding?, hint: None })),
            Appended::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

/// The format version, which is the first byte of every message.
const LAYOUT: u8 = 1;

pub fn encode(message: &impl Serialize) -> Bytes {
    let mut bytes = vec![LAYOUT];
    postcard::to_extend(message, &mut bytes).expect("plain data always encodes");
    bytes.into()
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&LAYOUT, message)) => postcard::from_bytes(message).map_err(|error| error.to_string()),
        Some((layout, _)) => Err(format!(
            "message layout {layout} differs from {LAYOUT}: run the same release on all replicas"
        )),
        None => Err("no message".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::BTreeMap;

    use openraft::{BasicNode, EntryPayload, Membership};
    use sluice_plan::Hash;

    use super::*;
    use crate::ClassPlan;
    use crate::config::{Entry, log_id};

    /// During a rolling upgrade, each release must read the other's messages.
    #[test]
    fn encoding_matches_the_previous_release() {
        let released: Vec<&str> = include_str!("rpc/words.txt").lines().collect();
        // The released snapshot has the id "3-9". No replica reads that id, and openraft now leaves it empty.
        let expected: Vec<String> = released.iter().map(|line| line.replace("03332d39", "00")).collect();
        let encoded: Vec<String> = words().into_iter().map(hex::encode).collect();
        assert_eq!(encoded, expected, "LAYOUT changes with them, in two steps");

        let snapshot: Request = decode(&hex::decode(released[4]).unwrap()).unwrap();
        assert_matches!(snapshot.call, Call::Snapshot { .. });
        assert_eq!(hex::encode(encode(&snapshot)), expected[4]);
    }

    fn words() -> Vec<Bytes> {
        let identity = || Identity { cluster_id: "c".to_owned(), node_id: 7 };
        let to = || Some(identity());
        let request = |to, call| encode(&Request { to, call });
        let at = |index| log_id(3, 7, index);
        let vote = Vote::new_committed(3, 7);
        let members = Membership::new(
            vec![[1, 7].into()],
            BTreeMap::from([(1, BasicNode::new("")), (7, BasicNode::new("a"))]),
        )
        .unwrap();
        let payloads = commands().into_iter().map(EntryPayload::Normal);
        let payloads = payloads.chain([EntryPayload::Blank, EntryPayload::Membership(members.clone())]);
        let entries =
            (5..).zip(payloads).map(|(index, payload)| Entry { log_id: at(index), payload }).collect();
        let meta = SnapshotMeta {
            last_log_id: Some(at(9)),
            last_membership: openraft::StoredMembership::new(Some(at(8)), members),
        };
        let append =
            AppendEntriesRequest { vote, prev_log_id: Some(at(4)), entries, leader_commit: Some(at(4)) };
        vec![
            request(None, Call::Who),
            request(None, Call::Join { address: "a:1".to_owned() }),
            request(to(), Call::Append(append)),
            request(to(), Call::Vote { vote: Vote::new(4, 7), last_log_id: Some(at(9)) }),
            request(to(), Call::Snapshot { vote, meta, state: "state".into() }),
            request(to(), Call::Agreed),
            encode(&Reply::Empty),
            encode(&Reply::Is(identity())),
            encode(&Reply::Joined(identity())),
            encode(&Reply::Append(Appended::UpTo(Some(at(5))))),
            encode(&Reply::Vote(VoteResponse { vote, vote_granted: true, last_log_id: Some(at(9)) })),
            encode(&Reply::Snapshot(SnapshotResponse { vote })),
            encode(&Reply::Proposed(Applied { epoch: Default::default(), void: true })),
            encode(&Reply::Agreed(Some(9))),
            encode(&Reply::Elsewhere(Some("a:1".to_owned()))),
            encode(&Reply::Refused("no".to_owned())),
            request(to(), Call::Propose(Command::Whole { of: Hash([9; 32]), parts: 2 })),
        ]
    }

    /// Returns one command of each kind.
    fn commands() -> Vec<Command> {
        let blobs = || BTreeMap::from([("key".to_owned(), Bytes::from_static(b"value"))]);
        let nodes = || BTreeMap::from([("node".to_owned(), "a".into())]);
        let plan = || Bytes::from_static(b"plan");
        let class = ClassPlan { plan: plan(), sets: vec!["bad".to_owned()] };
        let rings = || Bytes::from_static(b"rings");
        vec![
            Command::PutPlans {
                classes: [("a".into(), plan())].into(),
                node_class: nodes(),
                rings: rings(),
                blobs: blobs(),
            },
            Command::PutBlob { key: "key".to_owned(), bytes: plan() },
            Command::RemoveBlob { key: "key".to_owned() },
            Command::Recover { seen_incarnation: 300 },
            Command::PutFleet {
                classes: [("a".into(), class)].into(),
                node_class: nodes(),
                rings: rings(),
                blobs: blobs(),
                sets: blobs(),
            },
            Command::PutBlobs { blobs: blobs() },
            Command::TermFenced { term: 3, command: plan() },
            Command::TakeToken { number: [7; 16], by: Hash([9; 32]), until: 300, now: 200 },
        ]
    }
}
