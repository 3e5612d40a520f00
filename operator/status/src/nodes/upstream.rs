//! Decides whether the routers that an object names have its announcements.

use sluice_crds::RouteKind;
use sluice_index::{Snapshot, UpstreamRequest};
use sluice_plan::{Announcement, Discard};
use sluice_policy::BgpPeer;
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::BgpSession;

use super::bgp::BgpSessions;

#[derive(Clone, Debug, Default)]
pub struct UpstreamInfo {
    /// The peers to which a node has sent the announcement.
    pub sent_to: Vec<String>,
    pub problem: Option<Problem>,
    /// Says that the routes cannot reach a provider beyond the peer.
    pub confinement: Option<String>,
}

const NO_EXPORT: u32 = 0xffff_ff01;
const NO_ADVERTISE: u32 = 0xffff_ff02;

/// Returns a remark if a route of this kind has a well-known community (RFC 1997) that stops it at the router or in its AS.
pub fn confinement(kind: RouteKind, communities: &[u32]) -> Option<String> {
    let name = if communities.contains(&NO_EXPORT) {
        "no-export"
    } else if communities.contains(&NO_ADVERTISE) {
        "no-advertise"
    } else {
        return None;
    };
    let (routes, field) = match kind {
        RouteKind::Blackhole => {
            ("blackhole routes", "spec.upstream.blackhole.communities of the XdpProtection")
        }
        RouteKind::FlowSpec | RouteKind::VIPs => {
            ("FlowSpec rules", "spec.flowSpec.communities of the XdpBgpPeer")
        }
    };
    Some(format!(
        "{routes} have {name}, so the router passes them to no provider: to relieve an uplink behind it, set {field}"
    ))
}

impl UpstreamInfo {
    /// Records the problem, unless there already is one.
    fn add_problem(&mut self, problem: Problem) {
        if self.problem.is_none() {
            self.problem = Some(problem);
        }
    }

    /// Returns the text that follows the rest of a true Ready condition's message.
    pub fn remark(&self) -> String {
        self.confinement.as_ref().map_or_default(|remark| format!("; {remark}"))
    }
}

impl BgpSessions<'_> {
    /// Reports on the announcement of the object with this uid, if it has one.
    pub fn upstream(&self, uid: &str, snapshot: &Snapshot) -> UpstreamInfo {
        let request = snapshot.upstream.iter().find(|request| request.announcement.uid == uid);
        let Some(UpstreamRequest { peers, announcement, obstacle }) = request else {
            return UpstreamInfo::default();
        };
        let mut info = UpstreamInfo {
            problem: obstacle.clone().map(|why| Problem::new(Reason::NotAnnounced, why)),
            ..UpstreamInfo::default()
        };
        let kind = match announcement.discard {
            Discard::Flows(_) => RouteKind::FlowSpec,
            Discard::Blackhole { .. } => RouteKind::Blackhole,
        };
        let carriers = match self.carriers(peers, kind, snapshot) {
            Ok(carriers) => carriers,
            Err(problem) => {
                info.add_problem(problem);
                return info;
            }
        };
        for carrier in carriers {
            if info.confinement.is_none()
                && let Some(communities) = carrier.communities(announcement)
            {
                info.confinement = confinement(kind, communities);
            }
            match carrier.check(kind).and_then(|()| carrier.check_sent(announcement)) {
                Ok(()) => info.sent_to.push(carrier.name.to_owned()),
                Err(problem) => info.add_problem(problem),
            }
        }
        info
    }

    /// Returns the reason why these peers could not get routes of this kind now.
    pub fn obstacle(&self, peers: &[String], kind: RouteKind, snapshot: &Snapshot) -> Option<Problem> {
        match self.carriers(peers, kind, snapshot) {
            Ok(carriers) => carriers.iter().find_map(|carrier| carrier.check(kind).err()),
            Err(problem) => Some(problem),
        }
    }

    /// Returns the named peers, except those that take only other kinds. Fails if none is left.
    fn carriers<'a>(
        &'a self,
        names: &'a [String],
        kind: RouteKind,
        snapshot: &'a Snapshot,
    ) -> Result<Vec<Carrier<'a>>, Problem> {
        let carrier = |name: &'a String| {
            let peer = snapshot.bgp_peers.iter().find(|peer| peer.object.name == *name);
            let takes = peer.is_none_or(|peer| match kind {
                RouteKind::VIPs => peer.settings.takes_vips,
                RouteKind::FlowSpec => peer.settings.takes_flow_rules,
                RouteKind::Blackhole => peer.settings.takes_blackholes,
            });
            takes.then(|| Carrier {
                name,
                peer: peer.map(AsRef::as_ref),
                sessions: peer.map(|peer| self.established(&peer.object.uid)),
            })
        };
        let carriers: Vec<Carrier> = names.iter().filter_map(carrier).collect();
        if carriers.is_empty() {
            let message = format!(
                "spec.upstream.peers: no peer takes {kind:?}: add it to spec.announce of XdpBgpPeer {}",
                names.join(" or ")
            );
            return Err(Problem::new(Reason::NotAnnounced, message));
        }
        Ok(carriers)
    }
}

/// A peer that an object names for its announcement.
struct Carrier<'a> {
    name: &'a str,
    peer: Option<&'a BgpPeer>,
    /// The established sessions. `None` if the peer does not exist.
    sessions: Option<Vec<&'a BgpSession>>,
}

impl Carrier<'_> {
    /// Returns the standard communities with which this peer gets the announcement.
    fn communities<'c>(&'c self, announcement: &'c Announcement) -> Option<&'c [u32]> {
        let BgpPeer { settings, options, .. } = self.peer?;
        Some(match (&announcement.discard, &options.flow_communities) {
            (Discard::Blackhole { communities, .. }, _) | (Discard::Flows(_), Some((communities, _))) => {
                communities
            }
            (Discard::Flows(_), None) => &settings.communities,
        })
    }

    /// Checks that the peer exists, and has a session that can carry routes of this kind.
    fn check(&self, kind: RouteKind) -> Result<(), Problem> {
        let name = self.name;
        let message = match self.sessions.as_deref() {
            None => format!(
                "spec.upstream.peers: there is no valid XdpBgpPeer {name}: create it, or correct the name"
            ),
            Some([]) => format!("no node has a session with XdpBgpPeer {name}: see its status"),
            Some(sessions)
                if kind == RouteKind::FlowSpec && !sessions.iter().any(|session| session.has_flow_spec) =>
            {
                format!(
                    "the router of XdpBgpPeer {name} does not offer FlowSpec: turn that address family on there"
                )
            }
            Some(_) => return Ok(()),
        };
        Err(Problem::new(Reason::NotAnnounced, message))
    }

    /// Checks that the announcement fits within the peer's limit, and that a node has sent this generation of it.
    fn check_sent(&self, Announcement { uid, generation, .. }: &Announcement) -> Result<(), Problem> {
        let name = self.name;
        let sessions = || self.sessions.iter().flatten();
        if let Some(peer) = self.peer
            && let Some(limit) = peer.max_flow_routes
            && peer.settings.announcements.iter().all(|announcement| announcement.uid != *uid)
        {
            let message = format!(
                "its rules would bring XdpBgpPeer {name} above {limit} FlowSpec routes, so none is announced there: announce \
                 fewer rules, or raise the router's limit and then spec.flowSpec.maxRoutes"
            );
            return Err(Problem::new(Reason::NotAnnounced, message));
        }
        if sessions().any(|session| session.upstream.get(uid) == Some(generation)) {
            return Ok(());
        }
        Err(match sessions().find(|session| !session.upstream_failure.is_empty()) {
            Some(session) => {
                Problem::new(Reason::NotAnnounced, format!("XdpBgpPeer {name}: {}", session.upstream_failure))
            }
            None => {
                Problem::new(Reason::Pending, format!("no node has announced it to XdpBgpPeer {name} yet"))
            }
        })
    }
}
