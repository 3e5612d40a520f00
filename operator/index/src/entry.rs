//! The index entry of one object: its last valid version and any validation errors of its newest version.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sluice_admit::Claim;
use sluice_plan::Hash;
use sluice_policy::{Balancer, Filter, ObjectRef, Protection, SetDefinition};
use sluice_rollout::ANNOTATION;

use crate::desired::{Object, ObjectKey};
use crate::rollout_state::RolloutState;
use crate::service::generated_for;

/// An admitted object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    Filter(Filter),
    Balancer(Balancer),
    Set(SetDefinition),
    Protection(Protection),
}

impl Policy {
    pub fn object(&self) -> &ObjectRef {
        match self {
            Policy::Filter(filter) => &filter.object,
            Policy::Balancer(balancer) => &balancer.object,
            Policy::Set(set) => &set.object,
            Policy::Protection(protection) => &protection.object,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexEntry {
    pub uid: String,
    /// Newest generation that was looked at, good or not.
    pub generation: i64,
    /// With which update it came, counted from 1: its age where the source has no creation times.
    #[serde(default, rename = "since")]
    pub first_seen: i64,
    /// Of the newest spec; tells a changed spec where the source has no generations of its own.
    pub spec: Hash,
    /// The newest version that is sound: what is in force, unless it is a balancer that may not have its addresses, or a
    /// filter whose sets are not there.
    #[serde(rename = "good")]
    pub last_valid: Option<Policy>,
    /// Of a balancer, the version that was last planned for.
    #[serde(default, rename = "in_force")]
    pub active_balancer: Option<Balancer>,
    /// Of a filter.
    #[serde(default, rename = "planned")]
    pub(crate) active_filter: ActiveVersion,
    /// Of a filter whose version in force goes out, or went out, in waves.
    #[serde(default, rename = "rolling")]
    pub rollout: Option<RolloutState>,
    /// What the object's annotation wants of the rollout, as it stands there.
    #[serde(default, rename = "order")]
    pub rollout_command: Option<String>,
    /// The source no longer has it: a set that is in force as long as a filter uses it, or a filter until waves have taken
    /// it off all nodes.
    #[serde(default, rename = "gone")]
    pub deleted: bool,
    /// The operator generated this balancer for a Service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub generated: bool,
    /// Why the newest generation is not in force; empty if it is.
    #[serde(rename = "refusals")]
    pub errors: Vec<String>,
    /// The stored entry, if this release cannot read it. It stays until the object has a valid new generation or is deleted.
    #[serde(skip)]
    pub(crate) unreadable: Option<Value>,
}

/// Which version of a filter was last planned for. Nearly always it is the newest, which is not stored twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ActiveVersion {
    #[default]
    None,
    /// [`IndexEntry::last_valid`].
    Newest,
    Earlier(Box<Filter>),
}

impl IndexEntry {
    /// Validates a new version of an object. If it is invalid, the last valid version stays. `deleted` is the last generation
    /// of a deleted object with the same name and uid, or 0.
    pub fn admit(previous: Option<IndexEntry>, deleted: i64, key: &ObjectKey, object: &Object) -> IndexEntry {
        let spec = Hash::of(&spec_bytes(object));
        let (uid, generation) = identity(previous.as_ref(), deleted, key, object, spec);
        let previous = match previous {
            // This release may misread the source's copy too, and would not know that its rollout was aborted.
            Some(previous)
                if previous.is_unreadable() && (&previous.uid, previous.generation) == (&uid, generation) =>
            {
                return previous;
            }
            Some(previous) if previous.uid == uid => previous,
            // A recreated object has no valid version to fall back on.
            other => {
                let rollout = other.and_then(|other| RolloutState::in_place_of(&other, &uid));
                IndexEntry { rollout, ..IndexEntry::default() }
            }
        };
        let rollout_command =
            metadata(object).annotations.as_ref().and_then(|all| all.get(ANNOTATION)).cloned();
        let generated = object.balancer().and_then(generated_for).is_some();
        let mut entry =
            IndexEntry { uid, generation, spec, rollout_command, generated, deleted: false, ..previous };
        match admitted(object, &entry.uid, generation) {
            Ok(policy) => entry.set_valid(policy),
            Err(errors) => entry.errors = errors,
        }
        entry
    }

    pub fn is_unreadable(&self) -> bool {
        self.unreadable.is_some()
    }

    fn set_valid(&mut self, policy: Policy) {
        self.active_filter = std::mem::take(&mut self.active_filter).behind(self.last_valid.take(), &policy);
        // Nodes enforce the unreadable version. Waves would take it off those that they have not reached yet.
        if self.unreadable.take().is_some() && matches!(policy, Policy::Filter(_)) {
            self.active_filter = ActiveVersion::Newest;
        }
        self.last_valid = Some(policy);
        self.errors.clear();
    }

    /// Returns the last valid version, if it is a protection.
    pub fn protection(&self) -> Option<&Protection> {
        match &self.last_valid {
            Some(Policy::Protection(protection)) => Some(protection),
            _ => None,
        }
    }

    /// The versions of a filter that may be in force somewhere.
    pub(crate) fn filters(&self) -> impl Iterator<Item = &Filter> {
        let good = self.last_valid.as_ref().and_then(|good| match good {
            Policy::Filter(filter) => Some(filter),
            Policy::Balancer(_) | Policy::Set(_) | Policy::Protection(_) => None,
        });
        [good, self.active_filter(), self.previous()].into_iter().flatten()
    }

    /// The version that was last planned for, if it is a filter.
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

    /// What it asks for, if it is a balancer.
    pub(crate) fn claim(&self) -> Option<Claim<'_>> {
        match &self.last_valid {
            Some(Policy::Balancer(newest)) => Some(Claim { newest, active: self.active_balancer.as_ref() }),
            Some(Policy::Filter(_) | Policy::Set(_) | Policy::Protection(_)) | None => None,
        }
    }

    /// Puts it among the others by age.
    pub(crate) fn first_seen_in(mut self, update: i64) -> IndexEntry {
        if self.first_seen == 0 {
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

impl ActiveVersion {
    /// Where a newer version takes the place of the good one.
    fn behind(self, good: Option<Policy>, newer: &Policy) -> ActiveVersion {
        match (self, good) {
            (ActiveVersion::Newest, Some(Policy::Filter(filter))) if !matches!(newer, Policy::Filter(new) if *new == filter) => {
                ActiveVersion::Earlier(Box::new(filter))
            }
            (planned, _) => planned,
        }
    }
}

fn admitted(object: &Object, uid: &str, generation: i64) -> Result<Policy, Vec<String>> {
    let lines =
        |refusals: Vec<sluice_admit::ValidationError>| refusals.iter().map(ToString::to_string).collect();
    match object {
        Object::Filter(filter) => {
            let mut filter = filter.clone();
            filter.metadata.uid = Some(uid.to_owned());
            filter.metadata.generation = Some(generation);
            sluice_admit::admit_filter(&filter).map(Policy::Filter).map_err(lines)
        }
        Object::Balancer(balancer) => {
            let mut balancer = balancer.clone();
            balancer.metadata.uid = Some(uid.to_owned());
            balancer.metadata.generation = Some(generation);
            sluice_admit::admit_balancer(&balancer).map(Policy::Balancer).map_err(lines)
        }
        Object::Set(set) => {
            let mut set = set.clone();
            set.metadata.uid = Some(uid.to_owned());
            set.metadata.generation = Some(generation);
            sluice_admit::admit_address_set(&set).map(Policy::Set).map_err(lines)
        }
        Object::Protection(protection) => {
            let mut protection = protection.clone();
            protection.metadata.uid = Some(uid.to_owned());
            protection.metadata.generation = Some(generation);
            sluice_admit::admit_protection(&protection).map(Policy::Protection).map_err(lines)
        }
    }
}

/// An API server numbers its objects; a directory does not, so the uid follows from the name and the generation is
/// counted whenever the spec changes.
fn identity(
    previous: Option<&IndexEntry>,
    deleted: i64,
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
        None => deleted + 1,
    };
    (uid_by_name(key), generation)
}

pub(crate) fn uid_by_name(key: &ObjectKey) -> String {
    Hash::of(key.to_string().as_bytes()).to_hex()[..32].to_owned()
}

fn metadata(object: &Object) -> &ObjectMeta {
    match object {
        Object::Filter(filter) => &filter.metadata,
        Object::Balancer(balancer) => &balancer.metadata,
        Object::Set(set) => &set.metadata,
        Object::Protection(protection) => &protection.metadata,
    }
}

fn spec_bytes(object: &Object) -> Vec<u8> {
    match object {
        Object::Filter(filter) => serde_json::to_vec(&filter.spec),
        Object::Balancer(balancer) => serde_json::to_vec(&balancer.spec),
        Object::Set(set) => serde_json::to_vec(&set.spec),
        Object::Protection(protection) => serde_json::to_vec(&protection.spec),
    }
    .expect("API types have string keys only, so they always serialise")
}
