//! Streams samples of dropped packets to one caller, limited to the policies that the caller requested and may see.

mod headers;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use sluice_crds::Kind;
use sluice_distribute::{Drops, NodeBatch, Watcher};
use sluice_index::ObjectKey;
use sluice_proto::v1::{Drop, DropBatch, DropSample, TrafficBatch, TrafficSample, WatchDropsRequest};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status};

use self::headers::headers;
use crate::admin::addresses::origins;
use crate::admin::auth::Principal;
use crate::admin::visibility::Visibility;
use crate::fleet_status::{FleetStatus, wait_for_leadership};

/// How often a watching caller's permissions are checked again.
pub const REVIEW_EVERY: Duration = Duration::from_secs(60);

pub type DropStream = Pin<Box<dyn Stream<Item = Result<DropBatch, Status>> + Send>>;

pub struct DropWatch {
    fleet_status: watch::Receiver<Arc<FleetStatus>>,
    principal: Principal,
    visibility: Visibility,
    access: Access,
    wanted: WatchDropsRequest,
    review_at: Instant,
    /// Completes when this replica loses its leadership.
    deposed: Pin<Box<dyn Future<Output = ()> + Send>>,
}

/// The caller's permissions beyond listing policies.
#[derive(Clone, Copy)]
struct Access {
    sees_nodes: bool,
    sees_payloads: bool,
}

impl Access {
    /// Payloads need the same permission as a capture on the watched node, or on all nodes if `node` is empty.
    async fn of(principal: &Principal, node: &str) -> Result<Access, Status> {
        let nodes = if node.is_empty() { Vec::new() } else { vec![node.to_owned()] };
        let sees_payloads = match principal.require_capture(&nodes).await {
            Ok(()) => true,
            Err(status) if status.code() == Code::PermissionDenied => false,
            Err(status) => return Err(status),
        };
        Ok(Access { sees_nodes: principal.may("list", Kind::XdpNode, None).await?, sees_payloads })
    }
}

impl DropWatch {
    /// # Errors
    /// The access review failed.
    pub async fn new(
        fleet_status: watch::Receiver<Arc<FleetStatus>>,
        principal: Principal,
        visibility: Visibility,
        wanted: WatchDropsRequest,
    ) -> Result<DropWatch, Status> {
        let access = Access::of(&principal, &wanted.node).await?;
        let review_at = Instant::now() + REVIEW_EVERY;
        let deposed = Box::pin(deposed(fleet_status.clone()));
        Ok(DropWatch { fleet_status, principal, visibility, access, wanted, review_at, deposed })
    }

    /// Returns `None` if there are too many watchers.
    pub fn subscribe(&self, drops: &Drops) -> Option<Watcher> {
        if gets_traffic(self.access, &self.wanted) {
            drops.watch_with_traffic()
        } else {
            drops.watch(&self.wanted.node)
        }
    }

    /// The stream ends when the caller disconnects or may no longer list any policy, or when the leader changes.
    pub fn stream(self, watcher: Watcher) -> DropStream {
        let next = |state: Option<(DropWatch, Watcher)>| async move {
            let (mut watching, mut watcher) = state?;
            match watching.next(&mut watcher).await {
                Ok(batch) => Some((Ok(batch), Some((watching, watcher)))),
                Err(status) => Some((Err(status), None)),
            }
        };
        Box::pin(futures::stream::unfold(Some((self, watcher)), next))
    }

    async fn next(&mut self, watcher: &mut Watcher) -> Result<DropBatch, Status> {
        loop {
            let (batch, missed) = tokio::select! {
                received = watcher.next() => received,
                () = &mut self.deposed => {
                    return Err(Status::unavailable("this replica is no longer the leader"));
                }
                () = sleep_until(self.review_at) => {
                    let fleet_status = self.fleet_status.borrow().clone();
                    self.visibility = Visibility::of(&self.principal, &fleet_status).await?;
                    self.access = Access::of(&self.principal, &self.wanted.node).await?;
                    self.review_at = Instant::now() + REVIEW_EVERY;
                    continue;
                }
            };
            let fleet_status = self.fleet_status.borrow().clone();
            let visible = visible(&fleet_status, &self.visibility, self.access, &self.wanted, &batch, missed);
            let has_drops = !visible.drops.is_empty() || visible.lost > 0 || visible.suppressed > 0;
            if has_drops || visible.traffic.is_some() {
                return Ok(visible);
            }
        }
    }
}

/// Waits until this replica has lost its leadership. A follower knows no policies, so its stream would stay empty forever.
pub async fn deposed(mut fleet_status: watch::Receiver<Arc<FleetStatus>>) {
    while fleet_status.wait_for(|fleet_status| !fleet_status.is_leader).await.is_ok() {
        if !wait_for_leadership(&mut fleet_status).await {
            return;
        }
    }
}

/// Returns the part of a node's batch that the caller has requested and may see.
fn visible(
    fleet_status: &FleetStatus,
    visibility: &Visibility,
    access: Access,
    wanted: &WatchDropsRequest,
    node_batch: &NodeBatch,
    missed: u64,
) -> DropBatch {
    let keys: HashMap<&str, &ObjectKey> =
        fleet_status.objects.iter().map(|(key, (input, _))| (input.uid.as_str(), key)).collect();

    let matches = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
    let mut drops = Vec::new();
    for sample in &node_batch.batch.samples {
        let Some(key) = keys.get(sample.policy_uid.as_str()) else { continue };
        let is_wanted = matches(&wanted.policy, &key.name)
            && matches(&wanted.rule, &sample.name)
            && (wanted.audited || !sample.audited);
        if is_wanted && visibility.allows(key) {
            drops.push(Drop {
                kind: key.kind.to_string(),
                namespace: key.namespace.clone(),
                policy: key.name.clone(),
                sample: Some(if access.sees_payloads { sample.clone() } else { without_payload(sample) }),
            });
        }
    }

    let mut traffic = None;
    if gets_traffic(access, wanted)
        && let Some(batch) = &node_batch.batch.traffic
    {
        let redact = |sample: &TrafficSample| {
            let key = keys.get(sample.policy_uid.as_str()).copied();
            traffic_sample(sample, key.filter(|key| visibility.allows(key)))
        };
        traffic = Some(TrafficBatch {
            samples: batch.samples.iter().map(redact).collect(),
            covered_ms: batch.covered_ms,
        });
    }

    let batch = DropBatch {
        origins: Vec::new(),
        traffic,
        node: node_batch.node.clone(),
        drops,
        lost: node_batch.batch.lost + missed,
        suppressed: if access.sees_nodes { node_batch.batch.suppressed } else { 0 },
    };
    DropBatch { origins: origins::of_sources(&fleet_status.addresses, &batch), ..batch }
}

/// Whether the caller gets traffic samples. They show the packets of all tenants, so they need permission to list nodes.
fn gets_traffic(access: Access, wanted: &WatchDropsRequest) -> bool {
    wanted.traffic && wanted.node.is_empty() && access.sees_nodes
}

/// Removes the payload. `policy` is the policy that decided, if the caller may see it.
fn traffic_sample(sample: &TrafficSample, policy: Option<&ObjectKey>) -> TrafficSample {
    let TrafficSample { weight, length, dropped, .. } = *sample;
    let packet = headers(&sample.packet).to_vec();
    let anonymous = TrafficSample { weight, length, dropped, packet, ..TrafficSample::default() };
    let Some(key) = policy else { return anonymous };
    TrafficSample {
        policy_uid: sample.policy_uid.clone(),
        name: sample.name.clone(),
        kind: key.kind.to_string(),
        namespace: key.namespace.clone(),
        policy: key.name.clone(),
        ..anonymous
    }
}

fn without_payload(sample: &DropSample) -> DropSample {
    DropSample { packet: headers(&sample.packet).to_vec(), ..sample.clone() }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use sluice_proto::v1::SampleBatch;
    use sluice_status::{NodeCounts, StatusInput};
    use tokio::time::timeout;

    use super::*;
    use crate::fleet_status::LEADERSHIP_TIMEOUT;

    const FULL: Access = Access { sees_nodes: true, sees_payloads: true };

    fn view() -> FleetStatus {
        let object = |kind, namespace, name: &str| {
            let input = StatusInput { uid: format!("uid-of-{name}"), ..StatusInput::default() };
            (ObjectKey::new(kind, namespace, name), (input, NodeCounts::default()))
        };
        let objects = [
            object(Kind::XdpFilter, "", "edge"),
            object(Kind::XdpLoadBalancer, "web", "shop"),
            object(Kind::XdpLoadBalancer, "mail", "mx"),
        ];
        let mut fleet_status = FleetStatus::default();
        fleet_status.objects = objects.into();
        fleet_status
    }

    fn found() -> NodeBatch {
        let samples =
            [("edge", "flood"), ("edge", "scan"), ("shop", "v>b"), ("mx", "v>b"), ("gone", "flood")];
        let samples = samples.map(|(policy, rule)| DropSample {
            policy_uid: format!("uid-of-{policy}"),
            name: rule.into(),
            ..DropSample::default()
        });
        let batch = SampleBatch { samples: samples.into(), lost: 2, suppressed: 9, traffic: None };
        NodeBatch::new("edge-1", batch)
    }

    fn names(visibility: &Visibility, wanted: WatchDropsRequest) -> Vec<String> {
        let batch = visible(&view(), visibility, FULL, &wanted, &found(), 0);
        let name = |drop: Drop| format!("{}/{}", drop.policy, drop.sample.unwrap_or_default().name);
        batch.drops.into_iter().map(name).collect()
    }

    #[test]
    fn a_caller_sees_the_drops_of_the_policies_that_it_may_list() {
        let everything = WatchDropsRequest::default;
        assert_eq!(
            names(&Visibility::all(), everything()),
            ["edge/flood", "edge/scan", "shop/v>b", "mx/v>b"]
        );
        let tenant = Visibility::of_namespaces(["web"]);
        assert_eq!(names(&tenant, everything()), ["shop/v>b"]);
        let other = WatchDropsRequest { policy: "edge".into(), ..everything() };
        assert!(names(&tenant, other).is_empty(), "naming a policy does not bypass RBAC");
    }

    #[test]
    fn a_caller_that_may_not_list_nodes_is_not_told_how_much_was_dropped() {
        let told = |sees_nodes| {
            let batch = visible(
                &view(),
                &Visibility::all(),
                Access { sees_nodes, ..FULL },
                &WatchDropsRequest::default(),
                &found(),
                3,
            );
            (batch.lost, batch.suppressed)
        };
        assert_eq!((told(true), told(false)), ((5, 9), (5, 0)));
    }

    #[test]
    fn traffic_samples_need_permission_and_carry_no_payload_or_hidden_policy() {
        let udp = etherparse::PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4([1; 4], [2; 4], 64).udp(4000, 53);
        let mut packet = Vec::new();
        udp.write(&mut packet, b"secret").unwrap();
        let samples = ["edge", "shop"].map(|policy| TrafficSample {
            policy_uid: format!("uid-of-{policy}"),
            name: "rule".into(),
            packet: packet.clone(),
            ..TrafficSample::default()
        });
        let traffic = Some(TrafficBatch { samples: samples.into(), covered_ms: 500 });
        let found = NodeBatch::new("edge-1", SampleBatch { traffic, ..SampleBatch::default() });
        let shown = |sees_nodes, traffic| {
            let (access, wanted) =
                (Access { sees_nodes, ..FULL }, WatchDropsRequest { traffic, ..Default::default() });
            visible(&view(), &Visibility::of_namespaces(["web"]), access, &wanted, &found, 0).traffic
        };
        assert_eq!((shown(false, true), shown(true, false)), (None, None));
        let samples = shown(true, true).unwrap().samples;
        let seen: Vec<_> =
            samples.iter().map(|sample| (&*sample.policy, &*sample.name, sample.packet.len())).collect();
        assert_eq!(seen, [("", "", 42), ("shop", "rule", 42)]);
    }

    #[test]
    fn drops_are_filtered_by_policy_and_rule() {
        let ask = |policy: &str, rule: &str| {
            let wanted = WatchDropsRequest { policy: policy.into(), rule: rule.into(), ..Default::default() };
            names(&Visibility::all(), wanted)
        };
        assert_eq!(ask("edge", ""), ["edge/flood", "edge/scan"]);
        assert_eq!(ask("", "v>b"), ["shop/v>b", "mx/v>b"]);
        assert_eq!(ask("edge", "scan"), ["edge/scan"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_drop_stream_ends_when_the_replica_loses_leadership() {
        let mut decides = view();
        decides.is_leader = true;
        let (decides, drops) = (Arc::new(decides), Drops::default());
        let (views, seen) = watch::channel(decides.clone());
        let watching =
            DropWatch::new(seen, Principal::Administrator, Visibility::all(), WatchDropsRequest::default())
                .await;
        let mut stream = watching.unwrap().stream(drops.watch("").unwrap());
        views.send_replace(Arc::default());
        assert!(
            timeout(LEADERSHIP_TIMEOUT / 2, stream.next()).await.is_err(),
            "a quorum may be back in a moment"
        );
        views.send_replace(decides);
        assert!(timeout(2 * LEADERSHIP_TIMEOUT, stream.next()).await.is_err(), "it is still the leader");
        views.send_replace(Arc::default());
        let last = stream.next().await.unwrap();
        assert_eq!(last.unwrap_err().code(), Code::Unavailable);
        assert!(stream.next().await.is_none());
    }
}
