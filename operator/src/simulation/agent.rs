//! A simulated agent that has no data plane and confirms every update.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use sluice_client::AppliedVersion;
use sluice_client::fake::policies_of;
use sluice_plan::{Epoch, Hash, Schema};
use sluice_proto::PLAN;
use sluice_proto::v1::agent_message::Kind as AgentKind;
use sluice_proto::v1::server_message::Kind;
use sluice_proto::v1::{AgentMessage, Have, Hello, ServerMessage, Update, Verdicts};
use sluice_seal::PlanSignature;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::REPLICAS;
use super::names::{agent, replica};
use super::transport::{PORT, STREAM, dial, talk};
use super::world::World;

pub async fn run(world: World, index: usize) -> turmoil::Result {
    let starts = {
        let mut disk = world.agent_disks[index].lock().expect("no panic under the lock");
        disk.starts += 1;
        disk.starts
    };
    // Each start of each agent gets its own random sequence.
    let mut random = SmallRng::seed_from_u64(world.seed ^ (index as u64) << 32 ^ starts << 48);
    loop {
        let replica_index = random.random_range(0..REPLICAS);
        session(&world, index, replica_index).await;
        sleep(Duration::from_millis(random.random_range(200..600))).await;
    }
}

/// Runs one stream to a replica until it fails or the replica closes it.
async fn session(world: &World, index: usize, replica_index: usize) -> Option<()> {
    let purpose = [STREAM, agent(index).as_bytes()].concat();
    let wire = dial(&format!("{}:{PORT}", replica(replica_index)), &purpose).await.ok()?;
    let (sender, outgoing) = mpsc::channel::<AgentMessage>(4);
    let outgoing = stream::unfold(outgoing, |mut outgoing| async {
        outgoing.recv().await.map(|message| (message, outgoing))
    });
    let mut incoming = talk::<_, ServerMessage>(wire, outgoing.boxed());
    sender.send(message(AgentKind::Hello(hello(world, index)))).await.ok()?;
    let mut nonce = 0;
    sender.send(message(AgentKind::Verdicts(verdicts(world, index, nonce)))).await.ok()?;
    while let Some(Ok(received)) = incoming.next().await {
        match received.kind? {
            Kind::Update(update) => {
                nonce = update.nonce;
                apply_update(world, index, &update);
            }
            Kind::SayAgain(_) => {}
            Kind::AskHave(_) => {
                sender
                    .send(message(AgentKind::Have(Have { resources: resource_versions(world, index) })))
                    .await
                    .ok()?;
                continue;
            }
            Kind::GoAway(_) => return None,
            _ => continue,
        }
        sender.send(message(AgentKind::Verdicts(verdicts(world, index, nonce)))).await.ok()?;
    }
    None
}

fn hello(world: &World, index: usize) -> Hello {
    let disk = world.agent_disks[index].lock().expect("no panic under the lock");
    let applied = &disk.node.applied;
    let AppliedVersion { epoch, cluster_id, resources, .. } = applied;
    Hello {
        node: agent(index),
        boot_id: "boot".to_owned(),
        last_epoch: epoch.map(Into::into),
        cluster_id: cluster_id.clone(),
        fleet_hash: if resources.is_empty() { Vec::new() } else { applied.fleet_hash().0.to_vec() },
        // The time is never 0, which would mean unknown.
        dialled: turmoil::sim_elapsed().map_or(0, |elapsed| elapsed.as_nanos() as u64 + 1),
        ..Hello::default()
    }
}

fn resource_versions(world: &World, index: usize) -> HashMap<String, Vec<u8>> {
    let disk = world.agent_disks[index].lock().expect("no panic under the lock");
    disk.node.applied.resources.iter().map(|(key, hash)| (key.clone(), hash.0.to_vec())).collect()
}

fn apply_update(world: &World, index: usize, update: &Update) {
    let report = |violation: &str| world.invariants.add_violation(format!("{} {violation}", agent(index)));
    let node = &mut world.agent_disks[index].lock().expect("no panic under the lock").node;
    let plan = update.set.iter().find(|resource| resource.key == PLAN);
    if update.set.iter().any(|resource| Hash::of(&resource.bytes).0 != *resource.hash) {
        report("got bytes that do not match their hash");
    }
    let schema =
        plan.map_or(node.applied.schema, |plan| Schema::numbered(plan.schema).expect("a known schema"));
    let epoch = Epoch::from(update.epoch.expect("an update has an epoch"));
    let before = node.applied.epoch;
    let unverified = sluice_client::Update {
        nonce: update.nonce,
        epoch,
        cluster_id: update.cluster_id.clone(),
        signature: PlanSignature::default(),
        schema,
        set: update
            .set
            .iter()
            .map(|resource| (resource.key.clone(), Hash::of(&resource.bytes), resource.bytes.clone()))
            .collect(),
        removed: update.removed.clone(),
        step: 0,
        traces: Vec::new(),
        policies: None,
    };
    node.apply(&unverified, plan.map(|plan| policies_of(schema, &plan.bytes)));
    if node.applied.fleet_hash().0.as_slice() != update.fleet_hash {
        report("has a different fleet hash than the update");
    }
    world.invariants.record_applied(index, before, epoch, node.applied.fleet_hash());
}

fn verdicts(world: &World, index: usize, nonce: u64) -> Verdicts {
    world.agent_disks[index].lock().expect("no panic under the lock").node.verdicts(nonce)
}

fn message(kind: AgentKind) -> AgentMessage {
    AgentMessage { kind: Some(kind) }
}
