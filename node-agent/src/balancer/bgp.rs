//! Gives the BGP speaker the plan's peers and the served VIPs, and reports its sessions.

mod passwords;
mod reach;
mod source;
mod upstream;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sluice_balance::attraction::Attraction;
use sluice_bgp::{Preference, SessionStatus, Wanted};
use sluice_client::Telemetry;
use sluice_plan::BgpPart;
use sluice_proto::v1::BgpSession;
use tokio::sync::watch;
use tokio::time::sleep;

use super::NodeView;
use crate::plan::schedule::now;
use passwords::Passwords;
pub use wanted::Routes;

/// The interval at which changed passwords and expired announcements are noticed.
const POLL: Duration = Duration::from_secs(1);
/// The time that the sessions get to send their last routes.
const LAST_UPDATE_TIME: Duration = Duration::from_millis(200);

type Statuses = BTreeMap<String, SessionStatus>;

pub struct Bgp {
    pub node: String,
    pub passwords: PathBuf,
    pub view: watch::Receiver<Arc<NodeView>>,
    /// `None` until the node knows which VIPs it serves.
    pub routes: watch::Receiver<Option<Arc<Routes>>>,
    pub attraction: watch::Receiver<Arc<Attraction>>,
    /// Some session is established.
    pub has_router: watch::Sender<bool>,
    pub telemetry: watch::Sender<Telemetry>,
}

impl Bgp {
    /// Runs until a channel closes.
    pub async fn run(self) {
        let ((sender, wanted), (status, statuses)) =
            (watch::channel(Wanted::default()), watch::channel(Statuses::new()));
        tokio::join!(sluice_bgp::run(wanted, status), self.follow(sender, statuses));
    }

    async fn follow(mut self, speaker: watch::Sender<Wanted>, mut statuses: watch::Receiver<Statuses>) {
        let (mut passwords, mut known) = (Passwords::new(self.passwords.clone()), Statuses::new());
        loop {
            let (view, routes) =
                (self.view.borrow_and_update().clone(), self.routes.borrow_and_update().clone());
            let (wanted, problems) =
                wanted::of(&self.node, &view, routes.as_deref(), &speaker.borrow(), now(), |key| {
                    passwords.read(key)
                });
            // A session with the old settings is about to close, so its status does not apply to the new ones.
            known.retain(|name, status| {
                let config = |wanted: &Wanted| wanted.peers.get(name).map(|peer| peer.config.clone());
                !status.is_established || config(&wanted) == config(&speaker.borrow())
            });
            if *speaker.borrow() != wanted {
                speaker.send_replace(wanted);
            }
            let has_router = known.values().any(|status| status.is_established);
            self.has_router.send_if_modified(|before| std::mem::replace(before, has_router) != has_router);
            let peers = &view.plan.bgp_peers;
            let sessions: Vec<_> = peers
                .iter()
                .map(|peer| report(&view, peer, known.get(&wanted::session(peer)), problems.get(&peer.name)))
                .collect();
            self.telemetry.send_if_modified(|telemetry| {
                std::mem::replace(&mut telemetry.bgp, sessions) != telemetry.bgp
            });
            let must_poll = |peer: &BgpPart| {
                peer.settings.password_key.is_some() || !peer.settings.announcements.is_empty()
            };
            let changed = tokio::select! {
                changed = self.view.changed() => changed,
                changed = self.routes.changed() => changed,
                changed = statuses.changed() => changed.map(|()| known = statuses.borrow_and_update().clone()),
                () = sleep(POLL), if peers.iter().any(must_poll) => Ok(()),
            };
            if changed.is_err() {
                let movable = self.attraction.borrow().movable.clone();
                return withdraw_on_exit(peers, &movable, &speaker, statuses).await;
            }
        }
    }
}

/// Closes the sessions that the plan marks, and lowers the preference of the `movable` VIPs in the others. Graceful
/// restart would otherwise make routers send traffic to a node that is shutting down, or that misses updates.
async fn withdraw_on_exit(
    peers: &[BgpPart],
    movable: &BTreeSet<IpAddr>,
    speaker: &watch::Sender<Wanted>,
    mut statuses: watch::Receiver<Statuses>,
) {
    let ending: Vec<_> =
        peers.iter().filter(|peer| peer.settings.withdraws_on_exit).map(wanted::session).collect();
    speaker.send_modify(|wanted| {
        wanted.peers.retain(|session, _| !ending.contains(session));
        for routes in wanted.peers.values_mut().map(|peer| Arc::make_mut(&mut peer.routes)) {
            routes
                .iter_mut()
                .filter(|(vip, _)| movable.contains(vip))
                .for_each(|(_, preference)| *preference = Preference::LastResort.max(*preference));
        }
    });
    if !movable.is_empty() && !peers.is_empty() {
        sleep(LAST_UPDATE_TIME).await;
    }
    _ = statuses.wait_for(|statuses| !ending.iter().any(|session| statuses.contains_key(session))).await;
}

fn report(
    view: &NodeView,
    peer: &BgpPart,
    status: Option<&SessionStatus>,
    problem: Option<&String>,
) -> BgpSession {
    let status = status.cloned().unwrap_or_default();
    let without_bfd = (status.is_established && status.bfd_is_up == Some(false)).then(|| {
        "BGP works, but BFD is down: turn BFD on at the router, set spec.multihop if it uses multihop BFD (FRR does with \
         ttl-security), stop any other BFD daemon on the node, or remove spec.bfd"
            .to_owned()
    });
    let sent = peer.settings.announcements.iter().filter(|one| upstream::is_sent(one, &status));
    BgpSession {
        routes: Some(reach::routes(view, &status)),
        upstream: sent.map(|one| (one.uid.clone(), one.generation)).collect(),
        upstream_failure: status.upstream_failure.unwrap_or_default(),
        has_flow_spec: status.has_flow_spec,
        peer_uid: peer.uid.clone(),
        generation: peer.generation,
        is_established: status.is_established,
        announced: status.announced as u32,
        unannounced: status.unannounced as u32,
        announces_ipv4: status.announced > status.announced_ipv6,
        announces_ipv6: status.announced_ipv6 > 0,
        failure: problem.cloned().or(status.failure).or(without_bfd).unwrap_or_default(),
        drops: status.drops,
        node: String::new(),
    }
}
