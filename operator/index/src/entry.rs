//! The index entry of one object: its last valid version and any validation errors of its newest version.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use sluice_admit::{Claim, Platform};
use sluice_crds::XdpFilterSpec;
use sluice_plan::Hash;
use sluice_policy::{AddressPool, Balancer, BgpPeer, Filter, ObjectRef, Protection, SetDefinition};

use crate::desired::{Object, ObjectKey};
use crate::rollout::record_commands;
use crate::rollout_state::RolloutState;
use crate::service::{generated_for, restored_for};

/// A validated object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    Filter(Filter),
    Balancer(Balancer),
    Set(SetDefinition),
    Protection(Protection),
    BgpPeer(BgpPeer),
    AddressPool(AddressPool),
}

impl Policy {
    pub fn object(&self) -> &ObjectRef {
        match self {
            Policy::Filter(filter) => &filter.object,
            Policy::Balancer(balancer) => &balancer.object,
            Policy::Set(set) => &set.object,
            Policy::Protection(protection) => &protection.object,
            Policy::BgpPeer(peer) => &peer.object,
            Policy::AddressPool(pool) => &pool.object,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexEntry {
    pub uid: String,
    /// The newest generation that was validated, whether it passed or not.
    pub generation: i64,
    /// The one-based number of the update that added the object. It orders objects by age if the source has no creation times.
    #[serde(default, rename = "since")]
    pub first_seen: i64,
    /// The hash of the newest spec. It detects changes if the source has no generations.
    pub spec: Hash,
    /// The newest valid version. It is active, unless it is a load balancer that was denied its VIPs or a filter whose sets are
    /// missing.
    #[serde(rename = "good")]
    pub last_valid: Option<Policy>,
    /// For a load balancer, the version in the last committed plans.
    #[serde(default, rename = "in_force")]
    pub active_balancer: Option<Balancer>,
    /// For a filter, the version in the last committed plans.
    #[serde(default, rename = "planned")]
    pub(crate) active_filter: ActiveVersion,
    /// For a protection, the version that stays active while a `neverDrop` set of `last_valid` has no contents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) earlier_protection: Option<Box<Protection>>,
    /// For a filter with a staged rollout, the state of the current or last rollout.
    #[serde(default, rename = "rolling")]
    pub rollout: Option<RolloutState>,
    /// The unparsed rollout annotations, one per line.
    #[serde(default, rename = "order")]
    pub rollout_command: Option<String>,
    /// The object was deleted from the source. A set remains while a filter uses it, and a filter remains until its rollout has
    /// removed it from all nodes.
    #[serde(default, rename = "gone")]
    pub deleted: bool,
    /// The operator generated this balancer for a Service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub generated: bool,
    /// The validation errors of the newest generation.
    #[serde(rename = "refusals")]
    pub errors: Vec<String>,
}

/// The version of a filter in the last committed plans. It is usually the newest one, which is not stored twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ActiveVersion {
    #[default]
    None,
    /// [`IndexEntry::last_valid`].
    Newest,
    Earlier(Box<Filter>),
}

/// The values that decide a conflict in favour of the older object. A new object has the default.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Age {
    first_seen: i64,
    /// The creation time of a load balancer that a user wrote.
    created: Option<i64>,
}

impl IndexEntry {
    /// Validates a new version of an object. If it is invalid, the last valid version stays. `deleted_generation` is the last
    /// generation of a deleted object with the same name and uid, or 0.
    pub fn admit(
        previous: Option<IndexEntry>,
        deleted_generation: i64,
        key: &ObjectKey,
        object: &Object,
        platform: Platform,
    ) -> IndexEntry {
        let spec = Hash::of(&spec_bytes(object));
        let (uid, generation) = identity(previous.as_ref(), deleted_generation, key, object, spec);
        let previous = match previous {
            Some(previous) if previous.uid == uid => previous,
            // A recreated object has no valid version to fall back on.
            other => {
                let rollout = other.and_then(|other| RolloutState::in_place_of(&other, &uid));
                IndexEntry { rollout, ..IndexEntry::default() }
            }
        };

        let stored_commands = previous.rollout_command.as_deref().unwrap_or_default();
        let annotations = metadata(object).annotations.as_ref();
        let rollout_command =
            annotations.and_then(|annotations| record_commands(annotations, stored_commands, generation));
        let generated = object
            .balancer()
            .is_some_and(|balancer| generated_for(balancer).is_some() || restored_for(balancer).is_some());

        let mut entry =
            IndexEntry { uid, generation, spec, rollout_command, generated, deleted: false, ..previous };
        match validate(object, &entry.uid, generation, platform).and_then(|policy| entry.admit_name(policy)) {
            Ok(policy) => entry.set_valid(policy),
            Err(errors) => entry.errors = errors,
        }
        entry
    }

    /// Checks the name of a new object. An object that has a valid version keeps its name, because a rename resets its counters and
    /// breaks the references to it.
    fn admit_name(&self, policy: Policy) -> Result<Policy, Vec<String>> {
        if self.last_valid.is_none() {
            sluice_admit::admit_new_name(policy.object()).map_err(to_messages)?;
        }
        Ok(policy)
    }

    fn set_valid(&mut self, policy: Policy) {
        self.earlier_protection = self.protection().cloned().map(Box::new);
        // `Newest` refers to `last_valid`, so the active version needs its own copy before that is replaced.
        if let Some(Policy::Filter(replaced)) = self.last_valid.take()
            && self.active_filter == ActiveVersion::Newest
            && !matches!(&policy, Policy::Filter(new) if *new == replaced)
        {
            self.active_filter = ActiveVersion::Earlier(Box::new(replaced));
        }
        self.last_valid = Some(policy);
        self.errors.clear();
    }

    /// Takes the version of `earlier`, if both are valid versions of a set or of a filter without a staged rollout.
    pub(crate) fn revert_edit(&mut self, earlier: &IndexEntry) {
        let is_plain = |entry: &IndexEntry| {
            matches!(entry.last_valid, Some(Policy::Filter(_) | Policy::Set(_)))
                && entry.errors.is_empty()
                && entry.rollout.is_none()
        };
        if is_plain(self) && is_plain(earlier) {
            self.generation = earlier.generation;
            self.spec = earlier.spec;
            self.last_valid.clone_from(&earlier.last_valid);
        }
    }

    /// Returns the active version, if it is a protection.
    pub fn protection(&self) -> Option<&Protection> {
        self.earlier_protection.as_deref().or(self.newest_protection())
    }

    /// Returns the last valid version, if it is a protection.
    pub(crate) fn newest_protection(&self) -> Option<&Protection> {
        match &self.last_valid {
            Some(Policy::Protection(protection)) => Some(protection),
            _ => None,
        }
    }

    /// Returns the last valid version, if it is a BGP peer.
    pub fn bgp_peer(&self) -> Option<&BgpPeer> {
        if let Some(Policy::BgpPeer(peer)) = &self.last_valid { Some(peer) } else { None }
    }

    /// Returns the last valid version, if it is an address pool.
    pub fn address_pool(&self) -> Option<&AddressPool> {
        if let Some(Policy::AddressPool(pool)) = &self.last_valid { Some(pool) } else { None }
    }

    /// Returns the versions of a filter that may be active on any node.
    pub(crate) fn filters(&self) -> impl Iterator<Item = &Filter> {
        let last_valid = self.last_valid.as_ref().and_then(|policy| match policy {
            Policy::Filter(filter) => Some(filter),
            Policy::Balancer(_)
            | Policy::Set(_)
            | Policy::Protection(_)
            | Policy::BgpPeer(_)
            | Policy::AddressPool(_) => None,
        });
        [last_valid, self.active_filter(), self.previous()].into_iter().flatten()
    }

    /// Returns the filter version in the last committed plans.
    pub(crate) fn active_filter(&self) -> Option<&Filter> {
        match (&self.active_filter, &self.last_valid) {
            (ActiveVersion::Newest, Some(Policy::Filter(filter))) => Some(filter),
            (ActiveVersion::Earlier(filter), _) => Some(filter),
            _ => None,
        }
    }

    pub(crate) fn set_active_filter(&mut self, filter: &Filter) {
        self.active_filter = match &self.last_valid {
            Some(Policy::Filter(newest)) if newest == filter => ActiveVersion::Newest,
            _ => ActiveVersion::Earlier(Box::new(filter.clone())),
        };
    }

    /// Returns a load balancer's claim on its VIPs.
    pub(crate) fn claim(&self) -> Option<Claim<'_>> {
        match &self.last_valid {
            Some(Policy::Balancer(newest)) => Some(Claim { newest, active: self.active_balancer.as_ref() }),
            Some(
                Policy::Filter(_)
                | Policy::Set(_)
                | Policy::Protection(_)
                | Policy::BgpPeer(_)
                | Policy::AddressPool(_),
            )
            | None => None,
        }
    }

    pub(crate) fn age(&self) -> Age {
        let created = if self.generated { None } else { self.claim().map(|claim| claim.newest.created) };
        Age { first_seen: self.first_seen, created }
    }

    pub(crate) fn with_age(mut self, age: Age) -> IndexEntry {
        self.first_seen = age.first_seen;
        if let (Some(Policy::Balancer(balancer)), Some(created)) = (&mut self.last_valid, age.created) {
            balancer.created = created;
        }
        self
    }

    /// Sets `first_seen` on a new entry, and uses it as the age of a load balancer without a creation time.
    pub(crate) fn first_seen_in(mut self, update: i64) -> IndexEntry {
        let is_new = self.first_seen == 0;
        if is_new {
            self.first_seen = update;
        }
        if let Some(Policy::Balancer(balancer)) = &mut self.last_valid
            && balancer.created == 0
        {
            balancer.created = self.first_seen;
        }
        self
    }
}

fn to_messages(errors: Vec<sluice_admit::ValidationError>) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

fn validate(object: &Object, uid: &str, generation: i64, platform: Platform) -> Result<Policy, Vec<String>> {
    match object {
        Object::Filter(filter) => {
            let mut filter = filter.clone();
            filter.metadata.uid = Some(uid.to_owned());
            filter.metadata.generation = Some(generation);
            sluice_admit::admit_filter_on(platform, &filter).map(Policy::Filter).map_err(to_messages)
        }
        Object::Balancer(balancer) => {
            if let Some(service) = restored_for(balancer) {
                return Err(vec![format!(
                    "this restored copy only reserves its addresses for Service {service}, which does not have them yet: restore \
                     the Service and its pool, free the addresses, or delete this object"
                )]);
            }
            let mut balancer = balancer.clone();
            balancer.metadata.uid = Some(uid.to_owned());
            balancer.metadata.generation = Some(generation);
            sluice_admit::admit_balancer(&balancer).map(Policy::Balancer).map_err(to_messages)
        }
        Object::Set(set) => {
            let mut set = set.clone();
            set.metadata.uid = Some(uid.to_owned());
            set.metadata.generation = Some(generation);
            sluice_admit::admit_address_set(&set).map(Policy::Set).map_err(to_messages)
        }
        Object::Protection(protection) => {
            let mut protection = protection.clone();
            protection.metadata.uid = Some(uid.to_owned());
            protection.metadata.generation = Some(generation);
            sluice_admit::admit_protection(&protection).map(Policy::Protection).map_err(to_messages)
        }
        Object::AddressPool(pool) => {
            let mut pool = pool.clone();
            pool.metadata.uid = Some(uid.to_owned());
            pool.metadata.generation = Some(generation);
            sluice_admit::admit_address_pool(&pool).map(Policy::AddressPool).map_err(to_messages)
        }
        Object::BgpPeer(peer) => {
            let mut peer = peer.clone();
            peer.metadata.uid = Some(uid.to_owned());
            peer.metadata.generation = Some(generation);
            sluice_admit::admit_bgp_peer(&peer).map(Policy::BgpPeer).map_err(to_messages)
        }
    }
}

/// Returns the uid and generation. An API server assigns both. In directory mode, the uid is derived from the name and the
/// generation increases whenever the spec changes.
fn identity(
    previous: Option<&IndexEntry>,
    deleted_generation: i64,
    key: &ObjectKey,
    object: &Object,
    spec: Hash,
) -> (String, i64) {
    let ObjectMeta { uid, generation, .. } = metadata(object);
    if let (Some(uid), Some(generation)) = (uid, *generation) {
        return (uid.clone(), generation);
    }
    let generation = match previous {
        Some(entry) if entry.spec == spec => entry.generation,
        Some(entry) => entry.generation + 1,
        None => deleted_generation + 1,
    };
    (uid_by_name(key), generation)
}

/// Returns the uid that an object has in directory mode.
pub(crate) fn uid_by_name(key: &ObjectKey) -> String {
    const UID_HEX_DIGITS: usize = 32;
    Hash::of(key.to_string().as_bytes()).to_hex()[..UID_HEX_DIGITS].to_owned()
}

pub(crate) fn metadata(object: &Object) -> &ObjectMeta {
    match object {
        Object::Filter(filter) => &filter.metadata,
        Object::Balancer(balancer) => &balancer.metadata,
        Object::Set(set) => &set.metadata,
        Object::Protection(protection) => &protection.metadata,
        Object::BgpPeer(peer) => &peer.metadata,
        Object::AddressPool(pool) => &pool.metadata,
    }
}

fn spec_bytes(object: &Object) -> Vec<u8> {
    match object {
        Object::Filter(filter) => serde_json::to_vec(&with_defaults(&filter.spec)),
        Object::Balancer(balancer) => serde_json::to_vec(&balancer.spec),
        Object::Set(set) => serde_json::to_vec(&set.spec),
        Object::Protection(protection) => serde_json::to_vec(&protection.spec),
        Object::BgpPeer(peer) => serde_json::to_vec(&peer.spec),
        Object::AddressPool(pool) => serde_json::to_vec(&pool.spec),
    }
    .expect("API types have string keys only, so they always serialise")
}

/// Returns the spec with its defaults in one spelling, so that writing or omitting one starts no new generation.
fn with_defaults(spec: &XdpFilterSpec) -> XdpFilterSpec {
    let allow_established = Some(spec.allows_established());
    let allow_cluster = spec.allow_cluster.filter(|is_allowed| *is_allowed);
    XdpFilterSpec { allow_established, allow_cluster, ..spec.clone() }
}
