//! Tests the server as one of several replicas.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use sluice_distribute::{AgentEventKind, Limits, Replica};
use sluice_pki::CertificateAuthority;
use sluice_plan::Epoch;
use sluice_proto::v1::agent_message::Kind as Said;
use sluice_proto::v1::server_message::Kind;
use sluice_proto::v1::{AgentMessage, Heartbeat, Report};
use sluice_raft::{Blob, TrustedNetworks};
use tokio::sync::watch;

use crate::agent::{Stream, brief, hello_with, join};
use crate::operator::{CLUSTER, Operator, state};

/// A follower, with or without a leader.
struct Follower {
    led: AtomicBool,
}

impl Follower {
    fn new(led: bool) -> Arc<Follower> {
        Arc::new(Follower { led: led.into() })
    }
}

impl Replica for Follower {
    fn others(&self) -> Vec<String> {
        vec!["192.0.2.7:9443".to_owned()]
    }

    fn decides(&self) -> bool {
        false
    }

    fn has_leader(&self) -> bool {
        self.led.load(Ordering::Relaxed)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_replica_waits_and_then_redirects_the_agent() {
    let (push, states) = watch::channel(state(3, "old"));
    let authority = Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0);
    let limits = Limits { catch_up: Duration::from_millis(200), ..Limits::default() };
    let mut operator = Operator::start_as(Follower::new(true), authority, states, limits).await;
    let identity = join(&operator, "edge-1").await;
    let back = || hello_with("edge-1", "old", Epoch { incarnation: 1, term: 1, index: 9 }, CLUSTER);
    let mut agent = Stream::open(&operator, Some(&identity), back()).await.unwrap();
    let told = agent.go_away().await;
    assert!(told.reason.contains("caught up"), "{told:?}");
    assert_eq!(told.others, ["192.0.2.7:9443"]);

    push.send_replace(state(9, "old"));
    let mut agent = Stream::open(&operator, Some(&identity), back()).await.unwrap();
    assert_eq!(brief(&agent.update().await), "9 -");
    assert_matches!(
        operator.event().await.kind,
        AgentEventKind::Connected(_),
        "it was called ahead of nobody"
    );
    operator.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trusted_networks_go_only_to_an_agent_that_names_another_version() {
    let trusted = TrustedNetworks::new(vec!["192.0.2.0/24".to_owned()]);
    let mut committed = state(1, "one");
    let (key, bytes) = trusted.entry();
    Arc::make_mut(&mut committed).blobs.insert_mut(key, bytes);
    let (_push, states) = watch::channel(committed);
    let operator = Operator::start(states, Limits::default()).await;
    let mut agent = Stream::fresh(&operator, "edge-1").await;
    let update = agent.update().await;
    agent.confirm(&update, "one").await;
    for (trusted_version, expected) in
        [(Some(0), Some(&trusted.prefixes)), (Some(trusted.version), None), (None, None)]
    {
        let heartbeat = Heartbeat { trusted_version, ..Heartbeat::default() };
        agent.say.send(AgentMessage { kind: Some(Said::Heartbeat(heartbeat)) }).await.unwrap();
        let Kind::Heartbeat(answer) = agent.next().await else { panic!("a heartbeat was expected") };
        assert_eq!(answer.trusted.as_ref().map(|sent| &sent.prefixes), expected, "{trusted_version:?}");
    }
    operator.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_without_a_leader_does_not_answer_heartbeats() {
    let (_push, states) = watch::channel(state(1, "one"));
    let authority = Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0);
    let follower = Follower::new(false);
    let mut operator = Operator::start_as(follower.clone(), authority, states, Limits::default()).await;
    let mut agent = Stream::fresh(&operator, "edge-1").await;
    let update = agent.update().await;
    agent.confirm(&update, "one").await;
    let heartbeat = || AgentMessage { kind: Some(Said::Heartbeat(Heartbeat::default())) };
    agent.say.send(heartbeat()).await.unwrap();
    agent.say.send(AgentMessage { kind: Some(Said::Report(Report::default())) }).await.unwrap();
    // Once the report has arrived, the server has also read the heartbeat.
    while !matches!(operator.event().await.kind, AgentEventKind::Report(_)) {}
    operator.again.send_modify(|times| *times += 1);
    assert_matches!(agent.next().await, Kind::SayAgain(_), "and was not answered");
    follower.led.store(true, Ordering::Relaxed);
    agent.say.send(heartbeat()).await.unwrap();
    assert_matches!(agent.next().await, Kind::Heartbeat(_));
    operator.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_asks_agents_to_resync_on_request() {
    let (_push, states) = watch::channel(state(1, "one"));
    let operator = Operator::start(states, Limits::default()).await;
    let mut agent = Stream::fresh(&operator, "edge-1").await;
    let update = agent.update().await;
    // The request is sent even while an update is unacknowledged.
    operator.again.send_modify(|times| *times += 1);
    assert_matches!(agent.hear().await.unwrap(), Some(Kind::SayAgain(_)));
    agent.confirm(&update, "one").await;
    operator.stop().await;
}
