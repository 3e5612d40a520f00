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
use crate::watched::send_if_changed;
use passwords::Passwords;
pub use wanted::Routes;

/// The interval at which changed passwords and expired announcements are noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the sessions get to send their last routes.
const LAST_UPDATE_TIME: Duration = Duration::from_millis(200);

const BFD_IS_DOWN: &str = "BGP works, but BFD is down: turn BFD on at the router, set spec.multihop if it uses multihop BFD (FRR does with \
    ttl-security), stop any other BFD daemon on the node, or remove spec.bfd";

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
        let (wanted_sender, wanted) = watch::channel(Wanted::default());
        let (status_sender, statuses) = watch::channel(Statuses::new());
        tokio::join!(sluice_bgp::run(wanted, status_sender), self.follow(wanted_sender, statuses));
    }

    /// Publishes whether a session is established, and the report on each peer.
    fn publish(&self, view: &NodeView, statuses: &Statuses, problems: &BTreeMap<String, String>) {
        let has_router = statuses.values().any(|status| status.is_established);
        send_if_changed(&self.has_router, has_router);

        let mut sessions = Vec::new();
        for peer in &view.plan.bgp_peers {
            let status = statuses.get(&wanted::session(peer));
            sessions.push(report(view, peer, status, problems.get(&peer.name)));
        }
        self.telemetry.send_if_modified(|telemetry| {
            let has_changed = telemetry.bgp != sessions;
            telemetry.bgp = sessions;
            has_changed
        });
    }

    async fn follow(mut self, speaker: watch::Sender<Wanted>, mut statuses: watch::Receiver<Statuses>) {
        let mut passwords = Passwords::new(self.passwords.clone());
        let mut last_statuses = Statuses::new();
        loop {
            let view = self.view.borrow_and_update().clone();
            let routes = self.routes.borrow_and_update().clone();
            let read_password = |key: &str| passwords.read(key);
            let (wanted, problems) =
                wanted::of(&self.node, &view, routes.as_deref(), &speaker.borrow(), now(), read_password);

            forget_reconfigured(&mut last_statuses, &speaker.borrow(), &wanted);
            if *speaker.borrow() != wanted {
                speaker.send_replace(wanted);
            }
            self.publish(&view, &last_statuses, &problems);

            let peers = &view.plan.bgp_peers;
            let changed = tokio::select! {
                changed = self.view.changed() => changed,
                changed = self.routes.changed() => changed,
                changed = statuses.changed() => {
                    if changed.is_ok() {
                        last_statuses = statuses.borrow_and_update().clone();
                    }
                    changed
                }
                () = sleep(POLL_INTERVAL), if peers.iter().any(must_poll) => Ok(()),
            };
            if changed.is_err() {
                let movable = self.attraction.borrow().movable.clone();
                return withdraw_on_exit(peers, &movable, &speaker, statuses).await;
            }
        }
    }
}

/// Removes the status of each established session whose settings have changed.
///
/// A session with the old settings is about to close, so its status does not apply to the new ones.
fn forget_reconfigured(statuses: &mut Statuses, previous: &Wanted, next: &Wanted) {
    statuses.retain(|name, status| {
        let previous_config = previous.peers.get(name).map(|peer| &peer.config);
        let next_config = next.peers.get(name).map(|peer| &peer.config);
        !status.is_established || next_config == previous_config
    });
}

/// Whether the peer has a password or announcements. No event signals that a password has changed or an announcement has expired.
fn must_poll(peer: &BgpPart) -> bool {
    peer.settings.password_key.is_some() || !peer.settings.announcements.is_empty()
}

/// Closes the sessions that have `withdraws_on_exit`, and lowers the preference of the `movable` VIPs in the others. Graceful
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
        for peer in wanted.peers.values_mut() {
            for (vip, preference) in Arc::make_mut(&mut peer.routes) {
                if movable.contains(vip) {
                    *preference = Preference::LastResort.max(*preference);
                }
            }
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
    let mut failure = problem.cloned().or_else(|| status.failure.clone());
    if failure.is_none() && status.is_established && status.bfd_is_up == Some(false) {
        failure = Some(BFD_IS_DOWN.to_owned());
    }

    let sent =
        peer.settings.announcements.iter().filter(|announcement| upstream::is_sent(announcement, &status));
    BgpSession {
        routes: Some(reach::routes(view, &status)),
        upstream: sent.map(|announcement| (announcement.uid.clone(), announcement.generation)).collect(),
        upstream_failure: status.upstream_failure.unwrap_or_default(),
        has_flow_spec: status.has_flow_spec,
        peer_uid: peer.uid.clone(),
        generation: peer.generation,
        is_established: status.is_established,
        announced: status.announced as u32,
        unannounced: status.unannounced as u32,
        failure: failure.unwrap_or_default(),
        drops: status.drops,
        node: String::new(),
    }
}
