//! Forwards admin API requests from any replica to the leader, which alone has the fleet status.

use sluice_distribute::replicas::Channels;
use sluice_pki::Peer;
use sluice_proto::MAX_ANSWER_BYTES;
use sluice_proto::v1::admin_client::AdminClient;
use sluice_proto::v1::admin_server::Admin;
use sluice_proto::v1::{
    CaptureRequest, CheckTrafficRequest, DecideMitigationRequest, DecideMitigationResponse, JoinRequest,
    JoinResponse, ListCountersResponse, ListMitigationsResponse, ListNodesResponse, ListPoliciesResponse,
    ListReplicasResponse, ListRequest, ListRevisionsResponse, ListRulesResponse, ListServiceRatesResponse,
    ListTrafficHistoryResponse, LookUpAddressesRequest, LookUpAddressesResponse, PauseMitigationsRequest,
    PauseMitigationsResponse, RateBansRequest, RateBansResponse, RecoverRequest, RecoverResponse,
    RevokeRequest, RevokeResponse, VersionResponse, WatchDropsRequest, WhyRequest, WhyResponse,
};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::AdminService;
use crate::admin::capture::CaptureStream;
use crate::admin::drop_watch::DropStream;
use crate::admin::traffic_check::FindingStream;
use crate::fleet_status::wait_for_leadership;

/// Marks a forwarded request. The leader accepts it only with an operator's certificate.
pub const FOR_ADMINISTRATOR: &str = "sluice-for-administrator";
const FORWARDED: &str = "sluice-forwarded";

pub struct LeaderProxy {
    pub local: AdminService,
    pub channels: Channels,
}

type Connect = fn(&Channels, &str) -> Result<Channel, tonic::transport::Error>;

enum Target {
    Local,
    Leader(AdminClient<Channel>),
}

impl LeaderProxy {
    async fn route<T>(&self, request: &mut Request<T>) -> Result<Target, Status> {
        self.route_over(Channels::to, request).await
    }

    /// A stream gets its own connection, so that a client that stops reading cannot block other calls.
    async fn route_stream<T>(&self, request: &mut Request<T>) -> Result<Target, Status> {
        self.route_over(Channels::dedicated, request).await
    }

    /// Chooses the replica that answers, and marks the request if it is forwarded to the leader.
    async fn route_over<T>(&self, connect: Connect, request: &mut Request<T>) -> Result<Target, Status> {
        let no_leader = || {
            Status::unavailable(
                "there is no leader: check that a majority of replicas is running, then try again",
            )
        };
        if self.local.raft.is_leader() {
            let has_status = wait_for_leadership(&mut self.local.fleet_status.clone()).await;
            return if has_status { Ok(Target::Local) } else { Err(no_leader()) };
        }

        let leader = self.local.raft.leader_address().ok_or_else(no_leader)?;
        // Replicas can briefly disagree about the leader, so a request is forwarded only once.
        if request.metadata().contains_key(FORWARDED) {
            return Err(no_leader());
        }

        let is_administrator = matches!(Peer::of(request), Ok(Some(Peer::Admin(_))));
        let metadata = request.metadata_mut();
        metadata.remove(FOR_ADMINISTRATOR);
        metadata.insert(FORWARDED, MetadataValue::from_static("1"));
        if is_administrator {
            metadata.insert(FOR_ADMINISTRATOR, MetadataValue::from_static("1"));
        }
        let channel =
            connect(&self.channels, &leader).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Target::Leader(AdminClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)))
    }
}

#[tonic::async_trait]
impl Admin for LeaderProxy {
    type WatchDropsStream = DropStream;
    type CaptureStream = CaptureStream;
    type CheckTrafficStream = FindingStream;

    async fn list_policies(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListPoliciesResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_policies(request).await,
            Target::Leader(mut leader) => leader.list_policies(request).await,
        }
    }

    async fn list_nodes(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListNodesResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_nodes(request).await,
            Target::Leader(mut leader) => leader.list_nodes(request).await,
        }
    }

    async fn list_counters(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListCountersResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_counters(request).await,
            Target::Leader(mut leader) => leader.list_counters(request).await,
        }
    }

    async fn list_rules(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListRulesResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_rules(request).await,
            Target::Leader(mut leader) => leader.list_rules(request).await,
        }
    }

    async fn list_traffic_history(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListTrafficHistoryResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_traffic_history(request).await,
            Target::Leader(mut leader) => leader.list_traffic_history(request).await,
        }
    }

    async fn list_service_rates(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListServiceRatesResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_service_rates(request).await,
            Target::Leader(mut leader) => leader.list_service_rates(request).await,
        }
    }

    async fn watch_drops(
        &self,
        mut request: Request<WatchDropsRequest>,
    ) -> Result<Response<DropStream>, Status> {
        match self.route_stream(&mut request).await? {
            Target::Local => self.local.watch_drops(request).await,
            Target::Leader(mut leader) => {
                let drops = leader.watch_drops(request).await?;
                Ok(drops.map(|drops| Box::pin(drops) as DropStream))
            }
        }
    }

    async fn capture(&self, mut request: Request<CaptureRequest>) -> Result<Response<CaptureStream>, Status> {
        match self.route_stream(&mut request).await? {
            Target::Local => self.local.capture(request).await,
            Target::Leader(mut leader) => {
                let events = leader.capture(request).await?;
                Ok(events.map(|events| Box::pin(events) as CaptureStream))
            }
        }
    }

    async fn list_revisions(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListRevisionsResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_revisions(request).await,
            Target::Leader(mut leader) => leader.list_revisions(request).await,
        }
    }

    async fn why(&self, mut request: Request<WhyRequest>) -> Result<Response<WhyResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.why(request).await,
            Target::Leader(mut leader) => leader.why(request).await,
        }
    }

    async fn look_up_addresses(
        &self,
        mut request: Request<LookUpAddressesRequest>,
    ) -> Result<Response<LookUpAddressesResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.look_up_addresses(request).await,
            Target::Leader(mut leader) => leader.look_up_addresses(request).await,
        }
    }

    async fn rate_bans(
        &self,
        mut request: Request<RateBansRequest>,
    ) -> Result<Response<RateBansResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.rate_bans(request).await,
            Target::Leader(mut leader) => leader.rate_bans(request).await,
        }
    }

    async fn list_mitigations(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListMitigationsResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_mitigations(request).await,
            Target::Leader(mut leader) => leader.list_mitigations(request).await,
        }
    }

    async fn decide_mitigation(
        &self,
        mut request: Request<DecideMitigationRequest>,
    ) -> Result<Response<DecideMitigationResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.decide_mitigation(request).await,
            Target::Leader(mut leader) => leader.decide_mitigation(request).await,
        }
    }

    async fn pause_mitigations(
        &self,
        mut request: Request<PauseMitigationsRequest>,
    ) -> Result<Response<PauseMitigationsResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.pause_mitigations(request).await,
            Target::Leader(mut leader) => leader.pause_mitigations(request).await,
        }
    }

    async fn check_traffic(
        &self,
        mut request: Request<CheckTrafficRequest>,
    ) -> Result<Response<FindingStream>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.check_traffic(request).await,
            Target::Leader(mut leader) => {
                Ok(leader.check_traffic(request).await?.map(|findings| Box::pin(findings) as FindingStream))
            }
        }
    }

    async fn version(&self, mut request: Request<ListRequest>) -> Result<Response<VersionResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.version(request).await,
            Target::Leader(mut leader) => leader.version(request).await,
        }
    }

    async fn list_replicas(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<ListReplicasResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.list_replicas(request).await,
            Target::Leader(mut leader) => leader.list_replicas(request).await,
        }
    }

    async fn confirm_deletion(
        &self,
        mut request: Request<ListRequest>,
    ) -> Result<Response<VersionResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.confirm_deletion(request).await,
            Target::Leader(mut leader) => leader.confirm_deletion(request).await,
        }
    }

    async fn recover(
        &self,
        mut request: Request<RecoverRequest>,
    ) -> Result<Response<RecoverResponse>, Status> {
        // There is no leader without a quorum, so the remaining replica answers.
        if !request.get_ref().lost.is_empty() {
            return self.local.recover(request).await;
        }
        match self.route(&mut request).await? {
            Target::Local => self.local.recover(request).await,
            Target::Leader(mut leader) => leader.recover(request).await,
        }
    }

    async fn revoke(&self, mut request: Request<RevokeRequest>) -> Result<Response<RevokeResponse>, Status> {
        match self.route(&mut request).await? {
            Target::Local => self.local.revoke(request).await,
            Target::Leader(mut leader) => leader.revoke(request).await,
        }
    }

    /// Every replica has the key of the tokens.
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        self.local.join(request).await
    }
}
