//! Elects the owner of one VIP on one link.
//!
//! Only the owner makes a claim. A candidate claims the VIP when it has no owner, when the owner is a last resort and the candidate is
//! not, when the owner's plan is stale, or when the candidate has all of the VIP's traffic. Of two claims, the lower one yields.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::claim::{Claim, Contender, Stage, priority};
use crate::peers::{Peers, SILENCE};
use crate::preference::{PINNED_DATE, Preference};
use crate::tenure::Tenure;
use crate::{Epoch, Mac};

/// A new candidate listens for an owner for this long, or up to [`MAX_LISTEN`] while it lacks some claims of its peers.
const LISTEN: Duration = Duration::from_millis(600);
const MAX_LISTEN: Duration = Duration::from_secs(2);
/// The extra wait of the lowest priority. It lets one candidate claim first.
const MAX_SKEW: Duration = Duration::from_millis(250);
/// A fit candidate waits this long for a last-resort owner to become fit too.
const UNFIT_AFTER: Duration = Duration::from_millis(500);
/// An owner that was alone waits this long before it broadcasts again. A fit candidate has replaced a dead successor by then: it needs
/// [`SILENCE`], [`UNFIT_AFTER`] and [`MAX_SKEW`].
const REJOIN_WAIT: Duration = Duration::from_millis(2500);
/// An owner is stale once it has lacked a candidate's plan for this long.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// A lost claim stays visible for this long.
const YIELD_NOTICE: Duration = Duration::from_millis(1500);
/// A VIP is in demand for this long after a request.
const DEMAND: Duration = Duration::from_secs(600);

/// This node's qualification for a VIP.
#[derive(Clone, Copy, Debug)]
pub struct Candidacy {
    pub is_fit: bool,
    /// The node takes the VIP only from a last resort, and lets all other candidates claim first.
    pub holds_back: bool,
    /// All of the VIP's traffic ends on this node, which is fit and does not hold back.
    pub is_preferred: bool,
    /// A preferred node must not take the VIP from this one.
    pub is_pinned: bool,
    pub revision: u32,
}

/// The inputs that all elections on a link share.
pub struct Context<'a> {
    pub mac: Mac,
    pub epoch: Epoch,
    pub peers: &'a Peers,
    pub has_all_claims: bool,
    pub now: Instant,
    /// In seconds.
    pub unix_time: u32,
}

#[derive(Debug)]
pub struct Election {
    vip: IpAddr,
    candidacy: Candidacy,
    preference: Preference,
    candidate_since: Instant,
    role: Role,
    asked_at: Option<Instant>,
    /// The last agent of release 0.3.0 that owned the VIP, and the time of its last heartbeat.
    legacy_owner: Option<(Mac, Instant)>,
}

#[derive(Debug)]
enum Role {
    Candidate(Candidate),
    Owner {
        tenure: Tenure,
        since: u32,
        /// The stage of another claim that has redirected the neighbours.
        rival: Option<Stage>,
        /// When this node stopped being alone on the link. Cleared after [`REJOIN_WAIT`].
        rejoined_at: Option<Instant>,
    },
}

#[derive(Debug, Default)]
struct Candidate {
    /// The most recent owner.
    owner: Option<Contender>,
    /// The end of this node's notice that it has yielded.
    notice_until: Option<Instant>,
    vacant_since: Option<Instant>,
    unfit_since: Option<Instant>,
    /// An epoch of this node that the owner has not reached, and the time at which that was first seen.
    behind: Option<(Epoch, Instant)>,
}

impl Election {
    pub fn new(vip: IpAddr, candidacy: Candidacy, now: Instant) -> Election {
        let role = Role::Candidate(Candidate::default());
        let preference = Preference::None;
        Election {
            vip,
            candidacy,
            preference,
            candidate_since: now,
            role,
            asked_at: None,
            legacy_owner: None,
        }
    }

    pub fn set_candidacy(&mut self, candidacy: Candidacy, now: Instant) {
        self.candidacy = candidacy;
        self.preference.update(candidacy.is_preferred, now);
    }

    pub fn tenure(&self) -> Option<&Tenure> {
        if let Role::Owner { tenure, .. } = &self.role { Some(tenure) } else { None }
    }

    pub fn tenure_mut(&mut self) -> Option<&mut Tenure> {
        if let Role::Owner { tenure, .. } = &mut self.role { Some(tenure) } else { None }
    }

    pub fn is_vacant(&self) -> bool {
        matches!(self.role, Role::Candidate(Candidate { vacant_since: Some(_), .. }))
    }

    /// Returns the time of the last request, if the VIP is in demand.
    pub fn demand(&self, now: Instant) -> Option<Instant> {
        self.asked_at.filter(|at| now < *at + DEMAND)
    }

    pub fn on_request(&mut self, now: Instant) {
        self.asked_at = Some(now);
    }

    /// An owner that has heard no peer may have been cut off. Another node may then have redirected the neighbours and failed since, so
    /// the owner broadcasts again unless it loses the VIP.
    pub fn on_first_peer(&mut self, now: Instant) {
        if let Role::Owner { rejoined_at, .. } = &mut self.role {
            *rejoined_at = Some(now);
        }
    }

    /// An agent of release 0.3.0 cannot hear this node's claims, so it always wins. Returns true if this node was the owner.
    pub fn on_legacy_heartbeat(&mut self, sender: Mac, now: Instant) -> bool {
        self.legacy_owner = Some((sender, now));
        matches!(std::mem::replace(&mut self.role, Role::Candidate(Candidate::default())), Role::Owner { .. })
    }

    /// Handles a frame in which `sender` uses the VIP as its own address. Returns true if this node is the owner.
    pub fn on_use(&mut self, sender: Mac, peers: &Peers, now: Instant) -> bool {
        let Role::Owner { tenure, .. } = &mut self.role else { return false };
        if peers.is_sluice_node(sender) || self.legacy_owner.is_some_and(|(mac, _)| mac == sender) {
            // After a partition, the winner's broadcast can arrive before its claim.
            if !self.candidacy.holds_back {
                tenure.defend(now);
            }
        } else {
            tenure.on_conflict(sender, now);
        }
        true
    }

    /// Whether a timer may end by `time`.
    pub fn has_work_by(&self, time: Instant) -> bool {
        match &self.role {
            Role::Owner { tenure, rejoined_at, .. } => rejoined_at.is_some() || tenure.has_work_by(time),
            Role::Candidate(candidate) => {
                candidate.vacant_since.or(candidate.unfit_since).is_some()
                    || candidate.behind.is_some_and(|(_, since)| since + STALE_AFTER <= time)
                    || (candidate.owner.is_none()
                        && self.legacy_owner.is_some_and(|(_, at)| at + SILENCE <= time))
            }
        }
    }

    /// Advances the election, and returns this node's claim.
    pub fn poll(&mut self, context: &Context) -> Option<Claim> {
        let own = Contender { mac: context.mac, epoch: context.epoch, claim: self.claim(context.now) };
        if self.tenure().is_some() {
            self.poll_owner(&own, context);
        } else {
            self.poll_candidate(&own, context);
            self.use_preference(&own, context);
        }
        let has_claim = match &self.role {
            Role::Owner { .. } => true,
            Role::Candidate(candidate) => candidate.notice_until.is_some_and(|until| context.now < until),
        };
        has_claim.then(|| self.claim(context.now))
    }

    fn claim(&self, now: Instant) -> Claim {
        let (stage, since) = match &self.role {
            Role::Owner { tenure, since, .. } if tenure.is_active() => (Stage::Active, *since),
            Role::Owner { since, .. } => (Stage::Pending, *since),
            Role::Candidate(_) => (Stage::Yielded, 0),
        };
        let Candidacy { is_fit, is_pinned, revision, .. } = self.candidacy;
        let since = if is_pinned { PINNED_DATE } else { since };
        Claim { stage, is_fit, is_in_demand: self.demand(now).is_some(), since, revision }
    }

    fn poll_owner(&mut self, own: &Contender, &Context { peers, now, .. }: &Context) {
        let Role::Owner { tenure, rival, rejoined_at, .. } = &mut self.role else { return };
        let wins = |other: &Contender| other.claim.stage != Stage::Yielded && other.outranks(own, self.vip);
        if let Some(winner) = peers.contenders(self.vip).find(wins) {
            let notice_until = tenure.answers(now).then(|| now + YIELD_NOTICE);
            self.role =
                Role::Candidate(Candidate { owner: Some(winner), notice_until, ..Candidate::default() });
            return;
        }
        let stages = peers.contenders(self.vip).map(|other| other.claim.stage);
        let redirecting = stages.filter(|stage| *stage != Stage::Pending).max();
        let before = std::mem::replace(rival, redirecting);
        // A rival that disappears without yielding has answered requests until then.
        let may_be_redirected =
            before != redirecting && (redirecting.is_some() || before == Some(Stage::Active));
        let has_rejoined = rejoined_at.take_if(|at| now >= *at + REJOIN_WAIT).is_some();
        if may_be_redirected || has_rejoined {
            tenure.rebroadcast();
        }
        // The end of a conflict starts broadcasts, so it waits until the holder is known to have no better claim.
        if tenure
            .holder()
            .is_some_and(|holder| peers.is_sluice_node(holder) && peers.has_all_claims_of(holder))
        {
            tenure.dismiss_conflict(now);
        }
        tenure.advance(now);
    }

    fn poll_candidate(&mut self, own: &Contender, context: &Context) {
        let (Role::Candidate(candidate), now) = (&mut self.role, context.now) else { return };
        if self.legacy_owner.is_some_and(|(_, at)| now < at + SILENCE) {
            return;
        }
        let claims = context.peers.contenders(self.vip).filter(|other| other.claim.stage != Stage::Yielded);
        let owner = claims.reduce(|best, other| if other.outranks(&best, self.vip) { other } else { best });
        let Some(due) = candidate.observe(owner, own, context) else { return };
        if self.candidacy.holds_back && owner.is_some_and(|owner| owner.claim.is_fit) {
            return;
        }
        let listened = self.candidate_since + if context.has_all_claims { LISTEN } else { MAX_LISTEN };
        // All fit candidates with a current plan get their turn before the others.
        let is_worse =
            !own.claim.is_fit || candidate.owner.is_some_and(|owner| owner.has_newer_plan_than(own));
        let handicap = MAX_SKEW * if self.candidacy.holds_back { 2 } else { is_worse.into() };
        let skew = MAX_SKEW * u32::from(u16::MAX - priority(self.vip, own.mac)) / u32::from(u16::MAX);
        if now < due.max(listened) + handicap + skew {
            return;
        }
        let previous = candidate.owner.map(|owner| owner.claim);
        if previous.is_some_and(|claim| claim.is_in_demand) {
            self.inherit_demand(now);
        }
        let is_inherited = previous.map_or(self.legacy_owner.is_some(), |claim| claim.stage == Stage::Active);
        let tenure = Tenure::new(is_inherited, now);
        self.role = Role::Owner { tenure, since: context.unix_time, rival: None, rejoined_at: None };
    }

    /// Takes the VIP from its owner if this node is preferred. The former owner forwards the packets that still reach it.
    fn use_preference(&mut self, own: &Contender, &Context { peers, now, .. }: &Context) {
        let Role::Candidate(Candidate { owner: Some(owner), vacant_since: None, .. }) = self.role else {
            return;
        };
        let Some(since) = self.preference.winning_date(own, &owner, now) else { return };
        if !peers.has_all_claims_of(owner.mac) {
            return;
        }
        if owner.claim.is_in_demand {
            self.inherit_demand(now);
        }
        self.preference = Preference::Used;
        self.role = Role::Owner { tenure: Tenure::active(now), since, rival: None, rejoined_at: None };
    }

    /// The previous owner got requests that this node did not see. Those that it saw still come first.
    fn inherit_demand(&mut self, now: Instant) {
        self.asked_at = self.demand(now).or(now.checked_sub(DEMAND / 2)).or(Some(now));
    }
}

impl Candidate {
    /// Records the current owner. Returns the time from which this node may claim the VIP if nothing changes.
    fn observe(&mut self, owner: Option<Contender>, own: &Contender, context: &Context) -> Option<Instant> {
        let now = context.now;
        let Some(owner) = owner else {
            (self.unfit_since, self.behind) = (None, None);
            return Some(*self.vacant_since.get_or_insert(now));
        };
        if self.owner.replace(owner).is_none_or(|before| before.mac != owner.mac) {
            (self.unfit_since, self.behind) = (None, None);
        }
        self.vacant_since = None;
        let is_unfit = own.claim.is_fit && !owner.claim.is_fit;
        self.unfit_since = is_unfit.then(|| self.unfit_since.unwrap_or(now));
        // An owner that follows a series of updates with a delay keeps reaching the awaited epoch.
        let awaited = self.behind.filter(|(epoch, _)| owner.epoch < *epoch);
        self.behind = (own.has_newer_plan_than(&owner) && own.claim.is_fit >= owner.claim.is_fit)
            .then(|| awaited.unwrap_or((own.epoch, now)));
        let unfit = self.unfit_since.map(|since| since + UNFIT_AFTER);
        let stale = self.behind.map(|(_, since)| since + STALE_AFTER);
        unfit.into_iter().chain(stale).min().filter(|_| context.peers.has_all_claims_of(owner.mac))
    }
}
