//! Typed keys of the records that the agent stores alongside the plan.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::balancer::backend_setup::overrides::StoredOverrides;
use crate::host::known_devices::KnownDevices;
use crate::plan::policies::Policies;
use crate::store::Key;

/// Written in the same transaction as the plan, because the counter slots belong to that plan.
pub const DATAPATH: Key<sluice_datapath::State> = Key::new("datapath");
/// The id of the operator store that issued the plan's epoch.
pub const CLUSTER: Key<String> = Key::new("cluster");
/// The policies from which the plan was compiled.
pub const POLICIES: Key<Policies> = Key::new("policies");
/// The operator's last known addresses. At boot, the failsafe must pass its replies before its name is resolved.
pub const OPERATORS: Key<Vec<SocketAddr>> = Key::new("operators");
/// The node's uplinks and other devices. At boot, their filters must be attached before the routes exist.
pub const DEVICES: Key<KnownDevices> = Key::new("devices");
/// The original values of the sysctls that the agent changed for a backend.
pub const SYSCTLS: Key<StoredOverrides> = Key::new("sysctls");
/// The detours around failed backends, by balancer uid. A restarted agent keeps them until its own checks have results.
pub const DETOURS: Key<BTreeMap<String, sluice_balance::forwarding::Detours>> = Key::new("detours");
