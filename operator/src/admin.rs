//! The admin gRPC API, which serves the CLI's queries from the fleet status and executes administrative commands.
//!
//! The commands include decisions that the operator leaves to a person, such as confirming a mass deletion or a recovery.

mod addresses;
pub mod auth;
pub mod block_history;
mod capture;
mod drop_watch;
pub mod force_new_cluster;
mod kept_blocks;
mod leader_proxy;
mod mitigations;
mod node_stats;
mod nodes;
mod open_ports;
mod problems;
mod rate_bans;
mod recovery;
mod responses;
mod revoke;
mod rules;
pub mod service_rates;
mod traffic_check;
pub mod traffic_history;
mod visibility;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_crds::Kind;
use sluice_distribute::replicas::{LeaderInbox, RelayedEvent};
use sluice_distribute::{Captures, Drops};
use sluice_index::ObjectKey;
use sluice_pki::{NodeName, Peer, Tokens};
use sluice_proto::v1::admin_server::Admin;
use sluice_proto::v1::{
    self, JoinRequest, JoinResponse, ListCountersResponse, ListNodesResponse, ListPoliciesResponse,
    ListReplicasResponse, ListRequest, ListRevisionsResponse, NodeCounters, RecoverRequest, RecoverResponse,
    ReplicaStatus, RevokeRequest, RevokeResponse, VersionResponse, WatchDropsRequest, WhyRequest,
    WhyResponse,
};
use sluice_raft::{Member, Raft};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

pub use leader_proxy::LeaderProxy;

use crate::admin::auth::{Authorizer, Caller, Principal};
use crate::admin::capture::CaptureStream;
use crate::admin::drop_watch::{DropStream, DropWatch};
use crate::admin::force_new_cluster::ForceNewCluster;
use crate::admin::traffic_check::FindingStream;
pub use crate::admin::traffic_check::TrafficChecks;
use crate::admin::visibility::Visibility;
use crate::enroll::join_token;
use crate::fleet_status::FleetStatus;
use crate::fleet_status::diagnose::DiagnoseRequest;
use crate::reconciler::mitigations::Decision;
use crate::revisions::{self, Revision};
use crate::takeover::{Confirmation, GivenUp};

/// The reconciler answers late while it commits a large fleet's plans.
const RECONCILER_TIMEOUT: Duration = Duration::from_secs(10);

pub struct AdminService {
    pub fleet_status: watch::Receiver<Arc<FleetStatus>>,
    pub authorizer: Authorizer,
    pub cluster_id: String,
    /// Confirms a held mass deletion.
    pub confirm_deletion: mpsc::Sender<()>,
    /// Confirms what the nodes lose in a recovery.
    pub confirm_losses: mpsc::Sender<Confirmation>,
    /// Sends the requests of `why` to the leader's reconciler.
    pub diagnose: mpsc::Sender<DiagnoseRequest>,
    pub decide: mpsc::Sender<Decision>,
    pub raft: Raft,
    pub force_new_cluster: ForceNewCluster,
    pub drops: Drops,
    pub captures: Captures,
    pub traffic_checks: TrafficChecks,
    pub history: traffic_history::TrafficHistory,
    pub service_rates: service_rates::ServiceRates,
    pub block_history: block_history::BlockHistory,
    /// Issues join tokens. It is `None` in a cluster, whose agents use ServiceAccount tokens.
    pub join: Option<Tokens>,
    /// `None` unless this replica is the leader.
    pub inbox: watch::Receiver<Option<LeaderInbox>>,
}

impl AdminService {
    async fn authenticate<T>(&self, request: &Request<T>) -> Result<Principal, Status> {
        self.authorizer.authenticate(&self.caller(request)).await
    }

    /// Returns the fleet status, the caller and the policies that it may see. Fails if it may see none.
    async fn authorize_read<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(Arc<FleetStatus>, Principal, Visibility), Status> {
        let principal = self.authenticate(request).await?;
        let fleet_status = self.fleet_status.borrow().clone();
        let visibility = Visibility::of(&principal, &fleet_status).await?;
        Ok((fleet_status, principal, visibility))
    }

    /// Requires permission to delete every policy, because a command may affect any of them.
    async fn authorize_write<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let principal = self.authenticate(request).await?;
        for kind in Kind::declared() {
            principal.require("delete", kind).await?;
        }
        Ok(())
    }

    fn own_version(&self) -> VersionResponse {
        VersionResponse { version: env!("CARGO_PKG_VERSION").to_owned(), cluster_id: self.cluster_id.clone() }
    }

    fn caller<T>(&self, request: &Request<T>) -> Caller {
        let admin_certificate = match Peer::of(request) {
            Ok(Some(Peer::Admin(_))) => true,
            Ok(Some(Peer::Operator(_))) => request.metadata().contains_key(leader_proxy::FOR_ADMINISTRATOR),
            _ => false,
        };
        Caller::new(admin_certificate, request.metadata())
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    type WatchDropsStream = DropStream;
    type CaptureStream = CaptureStream;
    type CheckTrafficStream = FindingStream;

    async fn list_policies(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<ListPoliciesResponse>, Status> {
        let (fleet_status, _, visibility) = self.authorize_read(&request).await?;
        let name = &request.get_ref().name;
        Ok(Response::new(responses::policies(&fleet_status, &visibility, name)))
    }

    async fn list_nodes(&self, request: Request<ListRequest>) -> Result<Response<ListNodesResponse>, Status> {
        let principal = self.authenticate(&request).await?;
        principal.require("list", Kind::XdpNode).await?;

        let fleet_status = self.fleet_status.borrow().clone();
        let nodes = nodes::list(&fleet_status, &principal, &request.get_ref().name).await?;
        Ok(Response::new(ListNodesResponse { nodes }))
    }

    async fn list_counters(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<ListCountersResponse>, Status> {
        let (fleet_status, principal, visibility) = self.authorize_read(&request).await?;
        let sees_nodes = principal.may("list", Kind::XdpNode, None).await?;
        let name = &request.get_ref().name;
        let nodes = fleet_status.nodes.iter().map(|(node, state)| NodeCounters {
            node: node.clone(),
            stats: node_stats::visible(state, sees_nodes),
            counters: responses::counters(&fleet_status, &visibility, node, name),
        });
        Ok(Response::new(ListCountersResponse { nodes: nodes.collect() }))
    }

    async fn list_rules(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<v1::ListRulesResponse>, Status> {
        let (fleet_status, principal, visibility) = self.authorize_read(&request).await?;
        for kind in [Kind::XdpFilter, Kind::XdpNode] {
            principal.require("list", kind).await?;
        }
        rules::of_node(&fleet_status, &visibility, &request.get_ref().name).map(Response::new)
    }

    async fn list_traffic_history(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<v1::ListTrafficHistoryResponse>, Status> {
        // The sums reveal no more than the statistics of the nodes and the counters of the filters.
        let principal = self.authenticate(&request).await?;
        for kind in [Kind::XdpNode, Kind::XdpFilter] {
            principal.require("list", kind).await?;
        }
        Ok(Response::new(v1::ListTrafficHistoryResponse { points: self.history.points() }))
    }

    async fn list_service_rates(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<v1::ListServiceRatesResponse>, Status> {
        let principal = self.authenticate(&request).await?;
        for kind in [Kind::XdpNode, Kind::XdpProtection] {
            principal.require("list", kind).await?;
        }
        Ok(Response::new(v1::ListServiceRatesResponse { rates: self.service_rates.list() }))
    }

    async fn watch_drops(&self, request: Request<WatchDropsRequest>) -> Result<Response<DropStream>, Status> {
        let (_, principal, visibility) = self.authorize_read(&request).await?;
        let drop_watch =
            DropWatch::new(self.fleet_status.clone(), principal, visibility, request.into_inner()).await?;
        let watcher = drop_watch.subscribe(&self.drops);
        let watcher = watcher.ok_or_else(|| {
            Status::resource_exhausted("too many clients are watching drops: try again later")
        })?;
        Ok(Response::new(drop_watch.stream(watcher)))
    }

    async fn capture(&self, request: Request<v1::CaptureRequest>) -> Result<Response<CaptureStream>, Status> {
        let principal = self.authenticate(&request).await?;
        let fleet_status = self.fleet_status.clone();
        capture::start(&self.captures, fleet_status, principal, request.into_inner()).await.map(Response::new)
    }

    async fn check_traffic(
        &self,
        request: Request<v1::CheckTrafficRequest>,
    ) -> Result<Response<FindingStream>, Status> {
        let principal = self.authenticate(&request).await?;
        // That permission already lets the caller drop and challenge any packet on any node.
        principal.require("patch", Kind::XdpFilter).await?;
        let findings = self.traffic_checks.start(self.fleet_status.borrow().clone(), request.get_ref())?;
        tracing::info!(user = %principal, nodes = ?request.get_ref().nodes, "traffic check started");
        Ok(Response::new(findings))
    }

    async fn rate_bans(
        &self,
        request: Request<v1::RateBansRequest>,
    ) -> Result<Response<v1::RateBansResponse>, Status> {
        let principal = self.authenticate(&request).await?;
        for kind in [Kind::XdpFilter, Kind::XdpNode] {
            principal.require("list", kind).await?;
        }

        let request = request.into_inner();
        let fleet_status = self.fleet_status.borrow().clone();
        if request.lift {
            // `unblock` needs the same permission for the block list.
            principal.require("patch", Kind::XdpAddressSet).await?;
            tracing::info!(user = %principal, prefixes = ?request.prefixes, "lifting bans");
        }
        let mut response = rate_bans::ask(&self.traffic_checks.steps, &fleet_status, &request).await?;

        let selected: AddressSet =
            request.prefixes.iter().filter_map(|text| text.parse::<IpNet>().ok()).collect();
        response.kept_blocks = kept_blocks::overlapping(&fleet_status.kept, &selected);
        response.omitted += response.kept_blocks.len().saturating_sub(rate_bans::MAX_LISTED) as u64;
        response.kept_blocks.truncate(rate_bans::MAX_LISTED);
        if request.lift && !response.kept_blocks.is_empty() {
            recovery::confirm_losses(&self.confirm_losses, GivenUp::Blocks(selected), RECONCILER_TIMEOUT)
                .await?;
        }
        Ok(Response::new(response))
    }

    async fn list_revisions(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<ListRevisionsResponse>, Status> {
        let (fleet_status, _, visibility) = self.authorize_read(&request).await?;
        let key = ObjectKey::new(Kind::XdpFilter, "", &request.get_ref().name);
        let visible_object = if visibility.allows(&key) { fleet_status.objects.get(&key) } else { None };
        let Some((input, _)) = visible_object else {
            return Err(Status::not_found(format!(
                "there is no {key}, or you lack permission to see it: see `kubectl sluice status`"
            )));
        };

        let stored = revisions::of(&self.raft.state().borrow(), &input.uid);
        let to_message =
            |Revision { generation, at, spec }| v1::Revision { generation, at, spec: spec.to_string() };
        Ok(Response::new(ListRevisionsResponse { revisions: stored.into_iter().map(to_message).collect() }))
    }

    async fn why(&self, request: Request<WhyRequest>) -> Result<Response<WhyResponse>, Status> {
        let (fleet_status, principal, visibility) = self.authorize_read(&request).await?;
        principal.require("list", Kind::XdpNode).await?;
        let request = request.into_inner();
        let key = responses::requested_object(&fleet_status, &visibility, &request)?;

        let (reply, answered) = oneshot::channel();
        let question = DiagnoseRequest { key: key.clone(), node: request.node.clone(), reply };
        let stopping =
            || Status::unavailable("the operator is stopping, or the leader has changed: try again");
        self.diagnose.send(question).await.map_err(|_| stopping())?;
        match timeout(RECONCILER_TIMEOUT, answered).await {
            Ok(Ok(Some(answer))) => Ok(Response::new(responses::why(key, request.node, answer))),
            Ok(Ok(None)) => Err(responses::no_node(&request.node)),
            Ok(Err(_)) => Err(stopping()),
            Err(_) => Err(Status::unavailable("the operator is committing plans: try again")),
        }
    }

    async fn look_up_addresses(
        &self,
        request: Request<v1::LookUpAddressesRequest>,
    ) -> Result<Response<v1::LookUpAddressesResponse>, Status> {
        let (fleet_status, principal, visibility) = self.authorize_read(&request).await?;
        // An answer without one of these kinds could wrongly call an address unblocked.
        for kind in [Kind::XdpFilter, Kind::XdpAddressSet, Kind::XdpNode] {
            principal.require("list", kind).await?;
        }

        let history = self.block_history.clone();
        let look_up = move || {
            let request = request.get_ref();
            let mut reports = addresses::look_up(&fleet_status, &visibility, request)?;
            if request.all_rules
                && let [report] = &mut reports[..]
                && let [prefix] = &request.prefixes[..]
                && let Ok(prefix) = prefix.parse::<ipnet::IpNet>()
            {
                report.ended_blocks = history.ended(prefix.addr());
            }
            Ok(reports)
        };

        let reports = tokio::task::spawn_blocking(look_up)
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        reports.map(|addresses| Response::new(v1::LookUpAddressesResponse { addresses }))
    }

    async fn list_mitigations(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<v1::ListMitigationsResponse>, Status> {
        let principal = self.authenticate(&request).await?;
        principal.require("list", Kind::XdpMitigation).await?;

        let name = &request.get_ref().name;
        // Evidence can contain the payloads of real clients.
        let with_evidence = !name.is_empty() && principal.may("patch", Kind::XdpMitigation, None).await?;
        let fleet_status = self.fleet_status.borrow().clone();
        mitigations::list(&fleet_status, name, with_evidence).map(Response::new)
    }

    async fn decide_mitigation(
        &self,
        request: Request<v1::DecideMitigationRequest>,
    ) -> Result<Response<v1::DecideMitigationResponse>, Status> {
        let principal = self.authenticate(&request).await?;
        // The approval annotation needs the same permission.
        principal.require("patch", Kind::XdpMitigation).await?;
        mitigations::decide(&self.decide, request.into_inner(), RECONCILER_TIMEOUT).await.map(Response::new)
    }

    async fn pause_mitigations(
        &self,
        request: Request<v1::PauseMitigationsRequest>,
    ) -> Result<Response<v1::PauseMitigationsResponse>, Status> {
        let principal = self.authenticate(&request).await?;
        // A change of a protection's mode needs the same permission.
        principal.require("patch", Kind::XdpProtection).await?;
        mitigations::pause(&self.decide, request.into_inner().paused, RECONCILER_TIMEOUT)
            .await
            .map(Response::new)
    }

    async fn version(&self, request: Request<ListRequest>) -> Result<Response<VersionResponse>, Status> {
        self.authenticate(&request).await?;
        Ok(Response::new(self.own_version()))
    }

    async fn list_replicas(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<ListReplicasResponse>, Status> {
        let principal = self.authenticate(&request).await?;
        principal.require("list", Kind::XdpNode).await?;

        let status = |Member { node_id, address, leads, votes, behind, silent }| ReplicaStatus {
            id: node_id,
            address,
            leads,
            votes,
            behind,
            silent,
        };
        let replicas = self.raft.members().into_iter().map(status).collect();
        Ok(Response::new(ListReplicasResponse { replicas, term: self.raft.report().term }))
    }

    async fn confirm_deletion(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<VersionResponse>, Status> {
        self.authorize_write(&request).await?;
        self.confirm_deletion.send(()).await.map_err(|_| Status::unavailable("the operator is stopping"))?;
        Ok(Response::new(self.own_version()))
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<RecoverResponse>, Status> {
        self.authorize_write(&request).await?;

        let lost_replicas = &request.get_ref().lost;
        if !lost_replicas.is_empty() {
            self.force_new_cluster.run(&self.raft, lost_replicas).await?;
            return Ok(Response::new(RecoverResponse::default()));
        }

        let lost_incarnation = match request.get_ref().seen_incarnation {
            // The caller has named no incarnation.
            0 => self.fleet_status.borrow().lost_incarnation(),
            given => Some(given),
        };
        let has_unloaded_policies =
            self.fleet_status.borrow().nodes.values().any(|node| !node.unloaded_policies.is_empty());
        let has_kept_objects = !self.fleet_status.borrow().kept.is_empty();
        if lost_incarnation.is_none() && !has_unloaded_policies && !has_kept_objects {
            return Err(Status::failed_precondition(
                "nothing to recover: no node enforces a valid epoch that is ahead of this operator",
            ));
        }

        // The pause is committed first, so that no node gets a plan without it.
        if recovery::was_paused(&self.fleet_status.borrow()) == Some(true) {
            mitigations::pause(&self.decide, true, RECONCILER_TIMEOUT).await?;
        }
        recovery::confirm_losses(&self.confirm_losses, GivenUp::Everything, RECONCILER_TIMEOUT).await?;
        // Nodes that already follow this store need no new incarnation.
        let Some(lost_incarnation) = lost_incarnation else {
            let epoch = self.raft.state().borrow().epoch;
            return Ok(Response::new(RecoverResponse { epoch: Some(epoch.into()) }));
        };
        let applied = self
            .raft
            .raise(lost_incarnation)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        tracing::warn!(epoch = %applied.epoch, "recovered: new epochs are higher than those of the lost store");
        Ok(Response::new(RecoverResponse { epoch: Some(applied.epoch.into()) }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        self.authorize_write(&request).await?;
        let tokens = self.join.as_ref().ok_or_else(|| {
            Status::failed_precondition(
                "join tokens are not needed in a cluster: agents enroll with their ServiceAccount token",
            )
        })?;
        join_token::token(tokens, &self.raft, request.get_ref(), SystemTime::now()).map(Response::new)
    }

    async fn revoke(&self, request: Request<RevokeRequest>) -> Result<Response<RevokeResponse>, Status> {
        self.authorize_write(&request).await?;
        let RevokeRequest { node, force } = request.get_ref();
        NodeName::parse(node).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let is_known = self.fleet_status.borrow().nodes.contains_key(node)
            || self.raft.state().borrow().node_class.contains_key(node);
        if !is_known && !force {
            let unknown_node = responses::no_node(node);
            return Err(Status::not_found(format!(
                "{}; if it was deleted, add --force",
                unknown_node.message()
            )));
        }

        let revoked = revoke::revoke(&self.raft, node, SystemTime::now()).await;
        revoked.map_err(|error| Status::unavailable(error.to_string()))?;
        let joins_by_token = self.join.is_some();
        let inbox = self.inbox.borrow().clone();
        // In a cluster, the Node objects define the members, and a revoked agent enrolls again.
        if joins_by_token && let Some(inbox) = inbox {
            _ = inbox.events.send(RelayedEvent::Revoked(node.clone())).await;
        }
        Ok(Response::new(RevokeResponse { joins_by_token }))
    }
}
