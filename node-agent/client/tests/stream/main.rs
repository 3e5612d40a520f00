//! Tests the client against a scripted operator over real mutual TLS.

mod agent;
mod operator;
mod sets;

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::{Agent, Memory};
use bytes::Bytes;
use operator::{Operator, WITHIN};
use sluice_client::{AppliedVersion, Intervals, LinkState, Telemetry};
use sluice_plan::{Epoch, Hash, Schema, fleet_hash};
use sluice_proto::v1::agent_message::Kind;
use sluice_proto::v1::server_message::Kind as Server;
use sluice_proto::v1::{self, VerdictStage};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::Status;

const PLAN: &[u8] = b"a plan";

#[tokio::test]
async fn client_enrolls_with_a_token_and_describes_the_node_in_hello() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &operator, held(epoch(5)), Arc::default());
    let mut conversation = operator.conversation().await;
    assert_eq!(conversation.node, "edge-1", "the name in the certificate");
    let hello = conversation.next(hello).await;
    assert_eq!((hello.node.as_str(), hello.labels["role"].as_str()), ("edge-1", "edge"));
    assert_eq!(hello.last_epoch.map(Epoch::from), Some(epoch(5)));
    assert_eq!(hello.fleet_hash, fleet_hash([("plan", Hash::of(PLAN))]).0);
    assert_eq!(hello.plan_schemas, [4, 3, 2]);
    assert_eq!(
        hello.plan_sections,
        [
            "failsafe-exceptions/1",
            "sampling/1",
            "balancing/1",
            "patterns/1",
            "steering/1",
            "defences/1",
            "services/1",
            "bgp/1",
            "advertising/1",
            "bgp-options/1",
            "standby/1",
            "standby-guard/1",
            "bans/1",
            "fallback/1",
            "standby-limits/1",
            "strays/1",
            "incoming-flows/1"
        ]
    );
    assert_eq!(hello.signer, Hash::of(b"a certificate").0);
    assert_eq!((hello.boot_id.as_str(), hello.cluster_id.as_str()), ("boot", "store"));
    conversation.next(heartbeat).await;
    assert_eq!(operator.enrolled(), ["edge-1"]);
    assert_eq!(
        *agent.allowed.lock().expect("no panic"),
        [vec![operator.address]],
        "let in before it is dialled"
    );
    let connected = LinkState::Connected(operator.address);
    timeout(WITHIN, agent.link.clone().wait_for(|link| *link == connected))
        .await
        .expect("in time")
        .expect("runs");
}

#[tokio::test]
async fn new_agent_finds_the_operator_without_dns_once_its_address_is_published() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::without_dns(dir.path());
    let waiting = |link: &LinkState| matches!(link, LinkState::Waiting(_));
    timeout(WITHIN, agent.link.clone().wait_for(waiting)).await.expect("in time").expect("the client runs");

    let addresses = dir.path().join("addresses");
    std::fs::create_dir_all(addresses.join("..data")).expect("a directory");
    std::fs::write(addresses.join("damaged"), "no address").expect("a file");
    std::fs::write(addresses.join("operator-0"), operator.address.to_string()).expect("a file");
    assert_eq!(operator.conversation().await.node, "edge-1");
    assert_eq!(*agent.allowed.lock().expect("no panic"), [vec![operator.address]], "the failsafe admits it");
}

#[tokio::test]
async fn agent_finds_a_moved_operator_among_the_candidates_and_then_admits_only_that_one() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let addresses = dir.path().join("addresses");
    std::fs::create_dir_all(&addresses).expect("a directory");
    std::fs::write(addresses.join("operator-0"), "127.0.0.1:1").expect("a file");
    std::fs::write(addresses.join("candidates"), format!("127.0.0.1:1\n127.0.0.1:2\n{}\n", operator.address))
        .expect("a file");
    let agent = Agent::without_dns(dir.path());
    assert_eq!(operator.conversation().await.node, "edge-1");
    let allowed = agent.allowed.lock().expect("no panic");
    assert_eq!(Vec::from_iter(allowed.iter().map(Vec::len)), [1, 3, 1]);
    assert_eq!(allowed[2], [operator.address]);
}

/// This happens when a token file is copied to the wrong node.
#[tokio::test]
async fn token_of_another_node_is_not_sent_to_the_operator() {
    let dir = TempDir::new().expect("a directory");
    let operator = Operator::start(dir.path()).await;
    operator.write_token(dir.path(), "edge-2");
    let agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let words = "the token is for node `edge-2`, but this node is `edge-1`";
    let has_words = |link: &LinkState| matches!(link, LinkState::Waiting(reason) if reason.contains(words));
    timeout(WITHIN, agent.link.clone().wait_for(has_words)).await.expect("in time").expect("the client runs");
    assert_eq!(operator.enrolled(), Vec::<String>::new(), "it was not shown to the operator");
}

#[tokio::test]
async fn resource_versions_are_sent_on_request() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let _agent = Agent::start(dir.path(), &operator, held(epoch(5)), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    conversation.send(Server::AskHave(v1::AskHave {})).await;
    let have = conversation.next(|kind| if let Kind::Have(have) = kind { Some(have) } else { None }).await;
    assert_eq!(have.resources, [("plan".to_owned(), Hash::of(PLAN).0.to_vec())].into());
    // The operator now knows the node's resources, so the client rejects a wrong fleet hash.
    conversation.update(v1::Update { fleet_hash: vec![7; 32], ..update(epoch(6), 1) }).await;
    let refused = conversation.next(verdicts).await;
    assert_eq!((refused.nonce, refused.resources[0].reason.as_str()), (1, "HashMismatch"));
}

#[tokio::test]
async fn update_is_delivered_and_its_result_is_reported() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    conversation.update(update(epoch(1), 77)).await;
    let update = agent.update().await;
    assert_eq!((update.epoch, &update.set[0].2[..]), (epoch(1), PLAN));
    agent.verdicts.send_replace(programmed(update.nonce));
    let verdicts = conversation.next(verdicts).await;
    assert_eq!((verdicts.nonce, verdicts.resources[0].stage()), (77, VerdictStage::Programmed));
}

#[tokio::test]
async fn unsigned_stale_or_altered_updates_are_rejected() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut agent = Agent::start(dir.path(), &operator, held(epoch(5)), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.send(Server::Update(update(epoch(6), 9))).await;
    let refused = conversation.next(verdicts).await;
    assert_eq!((refused.nonce, refused.resources[0].reason.as_str()), (9, "Unsigned"));
    conversation.update(update(epoch(4), 1)).await;
    let refused = conversation.next(verdicts).await;
    assert_eq!((refused.nonce, refused.resources[0].reason.as_str()), (1, "StaleEpoch"));
    let mut altered = update(epoch(6), 2);
    altered.set[0].bytes = Bytes::from_static(b"a plaN");
    conversation.update(altered).await;
    let refused = conversation.next(verdicts).await;
    assert_eq!((refused.nonce, refused.resources[0].reason.as_str()), (2, "HashMismatch"));
    conversation.update(update(epoch(6), 3)).await;
    assert_eq!(agent.update().await.nonce, 3, "the good one is the first to arrive");
}

#[tokio::test]
async fn client_reconnects_to_a_restarted_operator_with_the_same_certificate() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    // Reconnecting must not depend on a token, or on a service that validates tokens.
    std::fs::remove_file(dir.path().join("token")).expect("removed");
    drop(conversation);
    let mut operator = operator.restart().await;
    agent.held.send_replace(held(epoch(9)));
    agent.verdicts.send_replace(programmed(77));
    let mut conversation = operator.conversation().await;
    let hello = conversation.next(hello).await;
    let verdicts = conversation.next(verdicts).await;
    assert_eq!(verdicts.nonce, 0, "news about another stream's update is no answer here");
    assert!(hello.last_epoch.is_some());
    assert_eq!(operator.enrolled(), Vec::<String>::new());
}

#[tokio::test]
async fn certificate_is_renewed_while_the_stream_stays_open() {
    let dir = TempDir::new().expect("a directory");
    let life = Duration::from_secs(4);
    let mut operator = Operator::start_with_life(dir.path(), life).await;
    let begun = Instant::now();
    let _agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    operator.certifies().await;
    // From here on, only the certificate can authenticate the client.
    std::fs::remove_file(dir.path().join("token")).expect("removed");
    while begun.elapsed() < 2 * life {
        operator.certifies().await;
        conversation.next(heartbeat).await;
    }
    operator.shut_out();
    drop(conversation);
    operator.conversation().await.next(hello).await;
}

#[tokio::test]
async fn restarted_client_uses_the_stored_certificate() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let identity_store = Arc::<Memory>::default();
    let first = Agent::start(dir.path(), &operator, AppliedVersion::default(), identity_store.clone());
    operator.conversation().await.next(hello).await;
    drop(first);
    let _second = Agent::start(dir.path(), &operator, AppliedVersion::default(), identity_store);
    operator.conversation().await.next(hello).await;
    assert_eq!(operator.enrolled(), ["edge-1"], "once");
}

#[tokio::test]
async fn certificate_of_another_ca_is_replaced() {
    let dir = TempDir::new().expect("a directory");
    let identity_store = Arc::<Memory>::default();
    let mut former = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &former, AppliedVersion::default(), identity_store.clone());
    former.conversation().await.next(hello).await;
    drop(agent);
    let stale = identity_store.0.lock().expect("no panic").clone();
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), identity_store);
    operator.conversation().await.next(hello).await;
    assert_eq!(operator.enrolled(), ["edge-1"]);
    assert_ne!(*agent.vault.0.lock().expect("no panic"), stale);
}

/// An operator may reject a valid certificate because its clock is wrong or it has another cluster's volume.
#[tokio::test]
async fn rejected_certificate_is_used_again_on_the_next_connection() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let conversation = operator.conversation().await;
    std::fs::write(dir.path().join("token"), "one that was used").expect("written");
    conversation.fail(Status::unauthenticated("of another time")).await;
    operator.conversation().await.next(hello).await;
    assert_eq!(operator.enrolled(), ["edge-1"], "once");
    drop(agent);
}

#[tokio::test]
async fn operator_with_another_ca_is_not_trusted() {
    let dir = TempDir::new().expect("a directory");
    let other = TempDir::new().expect("a directory");
    let mut imposter = Operator::start(dir.path()).await;
    Operator::start(other.path()).await.publish(dir.path());
    let agent = Agent::start(dir.path(), &imposter, AppliedVersion::default(), Arc::default());
    let refused =
        |link: &LinkState| matches!(link, LinkState::Waiting(reason) if reason.contains("certificate"));
    let link =
        timeout(WITHIN, async { agent.link.clone().wait_for(refused).await.map(|link| link.clone()) }).await;
    link.expect("a refusal in time").expect("the client runs");
    assert_eq!(imposter.enrolled(), Vec::<String>::new(), "the token was not shown to it");
    imposter.shut_out();
}

#[tokio::test]
async fn go_away_redirects_the_client_after_the_requested_delay() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut other = operator.twin().await;
    let _agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    let asked = std::time::Instant::now();
    let others = vec![other.address.to_string()];
    conversation
        .send(Server::GoAway(v1::GoAway { reason: "draining".into(), retry_after_ms: 300, others }))
        .await;
    other.conversation().await.next(hello).await;
    assert!(asked.elapsed().as_millis() >= 300);
}

#[tokio::test]
async fn client_reopens_a_failed_stream() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let _agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    for _ in 0..3 {
        let mut conversation = operator.conversation().await;
        conversation.next(hello).await;
        conversation.fail(Status::unavailable("busy")).await;
    }
    operator.conversation().await.next(hello).await;
}

#[tokio::test]
async fn reports_contain_counter_deltas() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    for (packets, delta) in [(100, 0), (130, 30)] {
        agent.telemetry.send_replace(counted(packets));
        let report = conversation.next(report).await;
        let reported =
            report.counters.iter().map(|sample| (sample.packets, sample.packets_delta)).collect::<Vec<_>>();
        assert_eq!(reported, [(packets, delta)]);
    }
}

#[tokio::test]
async fn resync_request_repeats_results_and_counters() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    let dialled = conversation.next(hello).await.dialled;
    agent.verdicts.send_replace(programmed(7));
    agent.telemetry.send_replace(counted(100));
    let confirmed = |kind| verdicts(kind).filter(|verdicts| !verdicts.resources.is_empty());
    conversation.next(confirmed).await;
    assert_eq!(conversation.next(report).await.counters[0].packets, 100);
    conversation.send(Server::SayAgain(v1::SayAgain {})).await;
    conversation.next(confirmed).await;
    let again = conversation.next(report).await.counters;
    assert_eq!((again[0].packets, again[0].packets_delta), (100, 0), "a whole, not a difference");
    // The dial counter tells the operator which of two streams is newer.
    conversation.fail(Status::unavailable("busy")).await;
    assert!(operator.conversation().await.next(hello).await.dialled > dialled);
}

#[tokio::test]
async fn backend_failure_is_reported_immediately() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let agent = Agent::with_reports_every(Duration::from_secs(3600), dir.path(), &operator);
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    let down =
        v1::BackendHealth { policy_uid: "u".into(), address: "192.0.2.7".into(), ..Default::default() };
    agent.telemetry.send_replace(Telemetry { backends: vec![down.clone()], ..Telemetry::default() });
    assert_eq!(conversation.next(report).await.backends, [down]);
}

#[tokio::test]
async fn heartbeats_name_the_version_of_the_trusted_networks() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let _agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    assert_eq!(conversation.next(heartbeat).await.trusted_version, Some(0));
    let trusted = Some(v1::TrustedNetworks { version: 7, prefixes: vec!["192.0.2.0/24".into()] });
    conversation.send(Server::Heartbeat(v1::Heartbeat { trusted, ..Default::default() })).await;
    conversation.next(|kind| heartbeat(kind).filter(|beat| beat.trusted_version == Some(7))).await;
}

#[tokio::test]
async fn drop_samples_are_sent_on_request() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let mut conversation = operator.conversation().await;
    conversation.next(hello).await;
    let request = v1::SampleRequest { for_ms: 15_000, traffic: true, audited: true };
    conversation.send(Server::Sample(request)).await;
    timeout(WITHIN, agent.sampling.changed()).await.expect("in time").expect("the client runs");
    assert_eq!(*agent.sampling.borrow(), request);
    let sample = v1::DropSample { name: "flood".into(), ..Default::default() };
    let batch = v1::SampleBatch { samples: vec![sample], lost: 1, suppressed: 2, traffic: None };
    agent.samples.send(batch.clone()).await.expect("the client runs");
    let sent = |kind| if let Kind::Samples(batch) = kind { Some(batch) } else { None };
    assert_eq!(conversation.next(sent).await, batch);
}

fn counted(packets: u64) -> Telemetry {
    let sample = v1::CounterSample {
        policy_uid: "u".into(),
        name: "r".into(),
        verdict: "drop".into(),
        packets,
        ..Default::default()
    };
    Telemetry { counters: vec![sample], ..Telemetry::default() }
}

/// Updates prove nothing, because a replica without a leader also sends them.
#[tokio::test]
async fn only_heartbeats_count_as_contact_with_the_operator() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let mut agent = Agent::start(dir.path(), &operator, AppliedVersion::default(), Arc::default());
    let conversation = operator.conversation().await;
    conversation.update(update(epoch(1), 1)).await;
    agent.update().await;
    assert!(!agent.heard.has_changed().expect("the client runs"));
    conversation.send(Server::Heartbeat(v1::Heartbeat::default())).await;
    timeout(WITHIN, agent.heard.changed()).await.expect("in time").expect("the client runs");
}

/// A long backoff could outlast the period in which the agent tests whether the previous plan restores the connection.
#[tokio::test]
async fn client_does_not_back_off_while_a_plan_awaits_confirmation() {
    let dir = TempDir::new().expect("a directory");
    let mut operator = Operator::start(dir.path()).await;
    let intervals = Intervals { backoff: (1_000 * WITHIN, 1_000 * WITHIN), ..Intervals::default() };
    let on_trial = AppliedVersion { awaits_confirmation: true, ..held(epoch(1)) };
    let _agent = Agent::launch(dir.path(), &operator, on_trial, Arc::default(), intervals);
    operator.conversation().await.fail(Status::unavailable("not now")).await;
    operator.conversation().await;
}

fn epoch(index: u64) -> Epoch {
    Epoch { incarnation: 0, term: 1, index }
}

fn held(epoch: Epoch) -> AppliedVersion {
    AppliedVersion {
        cluster_id: "store".into(),
        epoch: Some(epoch),
        resources: [("plan".into(), Hash::of(PLAN))].into(),
        steps: Vec::new(),
        step: 0,
        schema: Schema::NEWEST,
        signer: b"a certificate".into(),
        awaits_confirmation: false,
        summary: None,
    }
}

fn update(epoch: Epoch, nonce: u64) -> v1::Update {
    let resource = v1::Resource {
        key: "plan".into(),
        hash: Hash::of(PLAN).0.into(),
        bytes: Bytes::from_static(PLAN),
        schema: Schema::NEWEST.number(),
        change: None,
    };
    v1::Update {
        epoch: Some(epoch.into()),
        nonce,
        set: vec![resource],
        fleet_hash: fleet_hash([("plan", Hash::of(PLAN))]).0.into(),
        cluster_id: "store".into(),
        ..Default::default()
    }
}

fn programmed(nonce: u64) -> v1::Verdicts {
    let resource = v1::ResourceVerdict {
        key: "plan".into(),
        hash: Hash::of(PLAN).0.into(),
        stage: VerdictStage::Programmed.into(),
        ..Default::default()
    };
    v1::Verdicts { nonce, epoch: Some(epoch(1).into()), resources: vec![resource] }
}

fn hello(kind: Kind) -> Option<v1::Hello> {
    if let Kind::Hello(hello) = kind { Some(hello) } else { None }
}

fn verdicts(kind: Kind) -> Option<v1::Verdicts> {
    if let Kind::Verdicts(verdicts) = kind { Some(verdicts) } else { None }
}

fn report(kind: Kind) -> Option<v1::Report> {
    if let Kind::Report(report) = kind { Some(report) } else { None }
}

fn heartbeat(kind: Kind) -> Option<v1::Heartbeat> {
    if let Kind::Heartbeat(heartbeat) = kind { Some(heartbeat) } else { None }
}
