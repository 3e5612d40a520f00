//! Typed keys of the records that the agent stores alongside the plan.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::balancer::backend_setup::overrides::StoredOverrides;
use crate::store::{Key, StoredPlan};

/// Written together with the plan: counter slots belong to it.
pub const DATAPATH: Key<sluice_datapath::State> = Key::new("datapath");
/// Names the operator's store that the plan's epoch comes from.
pub const CLUSTER: Key<String> = Key::new("cluster");
/// Where the operator was: at boot its replies must get in before its name is resolved.
pub const OPERATORS: Key<Vec<SocketAddr>> = Key::new("operators");
/// A plan for which there was no room, while it is found out whether there is now.
pub const OFFERED: Key<StoredPlan> = Key::new("offered");
/// The original values of the sysctls that the agent changed for a backend.
pub const SYSCTLS: Key<StoredOverrides> = Key::new("sysctls");
/// The detours around failed backends, by balancer uid. A restarted agent keeps them until its own checks have results.
pub const DETOURS: Key<BTreeMap<String, sluice_datapath::Detours>> = Key::new("detours");
