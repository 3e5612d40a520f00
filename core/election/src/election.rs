//! Elects the owner of one VIP on one link.
//!
//! Only the owner makes a claim. A candidate claims the VIP when it has no owner, when the owner is a last resort and the candidate is
//! not, when the owner's plan is stale, when the owner is leaving, or when the candidate has all of the VIP's traffic. Of two claims, the
//! lower one yields.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::claim::{Claim, Contender, LEAVING_DATE, PINNED_DATE, Stage, priority};
use crate::peers::Peers;
use crate::preference::Preference;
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
/// [`SILENCE`](crate::peers::SILENCE), [`UNFIT_AFTER`] and [`MAX_SKEW`].
const REJOIN_WAIT: Duration = Duration::from_millis(2500);
/// An owner is stale once it has lacked a candidate's plan for this long.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// A lost claim stays visible for this long.
const YIELD_NOTICE: Duration = Duration::from_millis(1500);
/// A candidate takes VIPs from busier owners once it has been fit for this long, so that a node that keeps failing gets none.
const SPREAD_AFTER: Duration = Duration::from_secs(30);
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
    /// The node hands the VIP over to any fit candidate, and lets those claim first.
    pub is_leaving: bool,
    /// The node may take the VIP from an owner that has more. It is fit and does not hold back.
    pub may_spread: bool,
    pub revision: u32,
}

/// The inputs that all elections on a link share.
pub struct Context<'a> {
    pub mac: Mac,
    pub epoch: Epoch,
    pub peers: &'a Peers,
    pub has_all_claims: bool,
    /// Until this time, any VIP may have an owner whose agent has been away since before this node's start.
    pub unknown_claims_until: Instant,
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
    may_spread_since: Option<Instant>,
    role: Role,
    asked_at: Option<Instant>,
}

#[derive(Debug)]
enum Role {
    Candidate(Candidate),
    Owner {
        tenure: Tenure,
        /// The Unix time of the claim, in seconds.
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
    /// The time since which this node could take the VIP from an owner that is leaving.
    invited_since: Option<Instant>,
    behind: Option<Lag>,
}

/// An epoch of this node that the owner has not reached.
#[derive(Clone, Copy, Debug)]
struct Lag {
    epoch: Epoch,
    since: Instant,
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
            may_spread_since: None,
            role,
            asked_at: None,
        }
    }

    pub fn set_candidacy(&mut self, candidacy: Candidacy, now: Instant) {
        self.candidacy = candidacy;
        self.preference.update(candidacy.is_preferred, now);
        if candidacy.may_spread {
            self.may_spread_since.get_or_insert(now);
        } else {
            self.may_spread_since = None;
        }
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
        self.asked_at.filter(|asked_at| now < *asked_at + DEMAND)
    }

    /// A rival that cannot hear this owner answers the request too. The owner therefore follows its reply with a broadcast.
    /// Returns true in that case.
    pub fn on_request(&mut self, now: Instant) -> bool {
        self.asked_at = Some(now);
        let Role::Owner { tenure, rival: Some(Stage::Active), .. } = &mut self.role else { return false };
        tenure.broadcast_once();
        true
    }

    /// An owner that has heard no peer may have been cut off. Another node may then have redirected the neighbours and failed since, so
    /// the owner broadcasts again unless it loses the VIP.
    pub fn on_first_peer(&mut self, now: Instant) {
        if let Role::Owner { rejoined_at, .. } = &mut self.role {
            *rejoined_at = Some(now);
        }
    }

    /// Handles a frame in which `sender` uses the VIP as its own address. Returns true if this node is the owner.
    pub fn on_use(&mut self, sender: Mac, peers: &Peers, now: Instant) -> bool {
        let Role::Owner { tenure, rival, .. } = &mut self.role else { return false };
        if *rival == Some(Stage::Active) && peers.is_sluice_node(sender) {
            // The rival has lost, and cannot hear this owner.
            tenure.broadcast_once();
        } else if peers.is_sluice_node(sender) {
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
                let is_waiting = candidate.vacant_since.is_some()
                    || candidate.unfit_since.is_some()
                    || candidate.invited_since.is_some();
                let is_owner_stale = candidate.behind.is_some_and(|lag| lag.since + STALE_AFTER <= time);
                is_waiting || is_owner_stale
            }
        }
    }

    /// Advances the election, and returns this node's claim.
    pub fn poll(&mut self, context: &Context) -> Option<Claim> {
        let this_node = self.this_node(context);
        if self.tenure().is_some() {
            self.poll_owner(&this_node, context);
        } else {
            self.poll_candidate(&this_node, context);
            self.use_preference(context);
            self.accept_handover(&this_node, context);
        }
        let has_claim = match &self.role {
            Role::Owner { .. } => true,
            Role::Candidate(candidate) => candidate.notice_until.is_some_and(|until| context.now < until),
        };
        has_claim.then(|| self.claim(context.now))
    }

    fn this_node(&self, context: &Context) -> Contender {
        Contender { mac: context.mac, epoch: context.epoch, claim: self.claim(context.now) }
    }

    fn claim(&self, now: Instant) -> Claim {
        let (stage, since) = match &self.role {
            Role::Owner { tenure, since, .. } if tenure.is_active() => (Stage::Active, *since),
            Role::Owner { since, .. } => (Stage::Pending, *since),
            Role::Candidate(_) => (Stage::Yielded, 0),
        };
        let Candidacy { is_fit, is_pinned, is_leaving, revision, .. } = self.candidacy;
        let since = if is_pinned {
            PINNED_DATE
        } else if is_leaving {
            LEAVING_DATE
        } else {
            since
        };
        Claim { stage, is_fit, is_in_demand: self.demand(now).is_some(), since, revision }
    }

    /// Yields to a better claim. Otherwise broadcasts again if a rival may have redirected the neighbours, and advances the tenure.
    fn poll_owner(&mut self, this_node: &Contender, &Context { peers, now, .. }: &Context) {
        let Role::Owner { tenure, rival, rejoined_at, .. } = &mut self.role else { return };
        let wins =
            |other: &Contender| other.claim.stage != Stage::Yielded && other.outranks(this_node, self.vip);
        if let Some(winner) = peers.contenders(self.vip).find(wins) {
            let notice_until = tenure.answers(now).then(|| now + YIELD_NOTICE);
            self.role =
                Role::Candidate(Candidate { owner: Some(winner), notice_until, ..Candidate::default() });
            return;
        }
        let stages = peers.contenders(self.vip).map(|other| other.claim.stage);
        // A pending rival has sent nothing that redirects the neighbours.
        let current_rival = stages.filter(|stage| *stage != Stage::Pending).max();
        let previous_rival = *rival;
        *rival = current_rival;
        // A rival that disappears without yielding has answered requests until then.
        let may_be_redirected = previous_rival != current_rival
            && (current_rival.is_some() || previous_rival == Some(Stage::Active));
        let has_rejoined = rejoined_at.is_some_and(|rejoined_at| now >= rejoined_at + REJOIN_WAIT);
        if has_rejoined {
            *rejoined_at = None;
        }
        if may_be_redirected || has_rejoined {
            tenure.rebroadcast();
        }
        // The end of a conflict starts broadcasts, so it waits until the holder is known to have no better claim.
        if let Some(holder) = tenure.holder()
            && peers.is_sluice_node(holder)
            && peers.has_all_claims_of(holder)
        {
            tenure.dismiss_conflict(now);
        }
        tenure.advance(now);
    }

    /// Claims the VIP once it is vacant or its owner is at fault, and the better candidates have had their turn.
    fn poll_candidate(&mut self, this_node: &Contender, context: &Context) {
        let Role::Candidate(candidate) = &mut self.role else { return };
        let now = context.now;
        let claims = context.peers.contenders(self.vip).filter(|other| other.claim.stage != Stage::Yielded);
        let owner = claims.reduce(|best, other| if other.outranks(&best, self.vip) { other } else { best });
        let Some(due) = candidate.observe(owner, this_node, context) else { return };
        if self.candidacy.holds_back && owner.is_some_and(|owner| owner.claim.is_fit) {
            return;
        }
        let listen_time = if context.has_all_claims { LISTEN } else { MAX_LISTEN };
        let mut listens_until = self.candidate_since + listen_time;
        let previous_owner = candidate.owner;
        if self.candidacy.holds_back && previous_owner.is_none() {
            listens_until = listens_until.max(context.unknown_claims_until);
        }
        if now < due.max(listens_until) + self.claim_delay(this_node, previous_owner) {
            return;
        }

        let previous_claim = previous_owner.map(|owner| owner.claim);
        if previous_claim.is_some_and(|claim| claim.is_in_demand) {
            self.inherit_demand(now);
        }
        let is_inherited = previous_claim.is_some_and(|claim| claim.stage == Stage::Active);
        let tenure = Tenure::new(is_inherited, now);
        self.role = Role::Owner { tenure, since: context.unix_time, rival: None, rejoined_at: None };
    }

    /// Returns the wait that lets better candidates claim first. All fit candidates with a current plan come before the others.
    fn claim_delay(&self, this_node: &Contender, previous_owner: Option<Contender>) -> Duration {
        let has_older_plan = previous_owner.is_some_and(|owner| owner.has_newer_plan_than(this_node));
        let handicap = if self.candidacy.holds_back {
            2 * MAX_SKEW
        } else if !this_node.claim.is_fit || has_older_plan || self.candidacy.is_leaving {
            MAX_SKEW
        } else {
            Duration::ZERO
        };
        let skew = MAX_SKEW * u32::from(u16::MAX - priority(self.vip, this_node.mac)) / u32::from(u16::MAX);
        handicap + skew
    }

    fn use_preference(&mut self, context: &Context) {
        if self.preference.is_due(context.now) && self.displaceable_owner(context).is_some() {
            self.displace_owner(context);
            self.preference = Preference::Used;
        }
    }

    /// Takes the VIP from an owner that is leaving, once the better candidates have had their turn.
    fn accept_handover(&mut self, this_node: &Contender, context: &Context) {
        let Candidacy { is_fit, holds_back, is_leaving, is_preferred, .. } = self.candidacy;
        let is_invited = is_fit
            && !holds_back
            && !is_leaving
            && self.displaceable_owner(context).is_some_and(|owner| owner.claim.since == LEAVING_DATE);
        let delay = if is_preferred { Duration::ZERO } else { self.claim_delay(this_node, None) };
        let Role::Candidate(candidate) = &mut self.role else { return };
        if !is_invited {
            candidate.invited_since = None;
            return;
        }
        let invited_since = *candidate.invited_since.get_or_insert(context.now);
        if context.now >= invited_since + delay {
            self.displace_owner(context);
        }
    }

    /// Returns the owner from which this node may take the VIP to spread the load.
    pub fn owner_to_relieve(&self, context: &Context) -> Option<Mac> {
        let is_steady = self.may_spread_since.is_some_and(|since| context.now >= since + SPREAD_AFTER);
        if !is_steady {
            return None;
        }
        let owner = self.displaceable_owner(context)?;
        (owner.claim.revision == self.candidacy.revision).then_some(owner.mac)
    }

    /// Returns the owner, if this node can make a claim that wins at once.
    fn displaceable_owner(&self, context: &Context) -> Option<Contender> {
        let Role::Candidate(Candidate { owner: Some(owner), vacant_since: None, .. }) = self.role else {
            return None;
        };
        self.this_node(context).winning_date(&owner, context.unix_time)?;
        context.peers.has_all_claims_of(owner.mac).then_some(owner)
    }

    /// Takes the VIP from a healthy owner, which forwards the packets that still reach it.
    pub fn displace_owner(&mut self, context: &Context) {
        let Some(owner) = self.displaceable_owner(context) else { return };
        let Some(since) = self.this_node(context).winning_date(&owner, context.unix_time) else { return };
        if owner.claim.is_in_demand {
            self.inherit_demand(context.now);
        }
        self.role =
            Role::Owner { tenure: Tenure::active(context.now), since, rival: None, rejoined_at: None };
    }

    /// Marks the VIP as in demand, because its previous owner got requests. The date is in the past, so that the VIPs whose requests this
    /// node has seen itself are broadcast first.
    fn inherit_demand(&mut self, now: Instant) {
        if self.demand(now).is_none() {
            self.asked_at = Some(now.checked_sub(DEMAND / 2).unwrap_or(now));
        }
    }
}

impl Candidate {
    /// Records the current owner. Returns the time from which this node may claim the VIP if nothing changes.
    fn observe(
        &mut self,
        owner: Option<Contender>,
        this_node: &Contender,
        context: &Context,
    ) -> Option<Instant> {
        let now = context.now;
        let Some(owner) = owner else {
            self.forget_faults_of_owner();
            return Some(*self.vacant_since.get_or_insert(now));
        };
        if self.owner.is_none_or(|before| before.mac != owner.mac) {
            self.forget_faults_of_owner();
        }
        self.owner = Some(owner);
        self.vacant_since = None;

        let is_owner_unfit = this_node.claim.is_fit && !owner.claim.is_fit;
        if is_owner_unfit {
            self.unfit_since.get_or_insert(now);
        } else {
            self.unfit_since = None;
        }

        let is_as_fit = this_node.claim.is_fit || !owner.claim.is_fit;
        if !is_as_fit || !this_node.has_newer_plan_than(&owner) {
            self.behind = None;
        } else if self.behind.is_none_or(|lag| owner.epoch >= lag.epoch) {
            // An owner that follows a series of updates with a delay keeps reaching the awaited epoch.
            self.behind = Some(Lag { epoch: this_node.epoch, since: now });
        }

        if !context.peers.has_all_claims_of(owner.mac) {
            return None;
        }
        let unfit_at = self.unfit_since.map(|since| since + UNFIT_AFTER);
        let stale_at = self.behind.map(|lag| lag.since + STALE_AFTER);
        unfit_at.into_iter().chain(stale_at).min()
    }

    fn forget_faults_of_owner(&mut self) {
        self.unfit_since = None;
        self.behind = None;
    }
}
