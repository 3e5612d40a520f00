//! Manages the maps that outlive every program: counters, statistics and node-local data.
//!
//! They are pinned below the root pin directory.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use sluice_plan::NodePlan;

use crate::bpf::{self, Kind};
use crate::counters::CounterArrays;
use crate::error::{Context, Error, Result};
use crate::load::{
    BALANCER_STATE, COUNTER_CAPACITIES, LoadError, LoadSpec, Loaded, REDIRECT_STATE, SHARED, load, pin_of,
    redirects,
};
use crate::node_maps::Peers;
use crate::pin;
use crate::probes::ProbeRegistry;
use crate::redirect_maps::RedirectMaps;
use crate::sets::SetSlots;
use crate::tap::Tap;

pub struct PinnedMaps {
    pub counters: CounterArrays,
    pub stats: OwnedFd,
    pub node_addresses: OwnedFd,
    pub peers: Peers,
    pub tokens: OwnedFd,
    pub tap: Tap,
    pub probes: OwnedFd,
    root: PathBuf,
    sets: OwnedFd,
    /// Every map but the counters, by its pin.
    pins: Vec<(PathBuf, OwnedFd)>,
}

impl PinnedMaps {
    /// Returns the ids of the maps as they are pinned now.
    pub fn ids(&self) -> Result<BTreeSet<u32>> {
        let id = |path: &Path| map_id(open_pin(path)?.as_fd(), &path.display().to_string());
        self.pins().map(|(path, _)| id(&path)).collect()
    }

    /// Whether every map is still pinned, so that the next process continues with the same counters and rates.
    pub fn is_pinned(&self) -> bool {
        self.pins().all(|(path, map)| pin::is_of(&path, map, Kind::Map))
    }

    /// Restores the pins that were removed or replaced.
    pub fn ensure_pinned(&self) -> Result<()> {
        self.pins().try_for_each(|(path, map)| pin::ensure(&path, map, Kind::Map))
    }

    pub fn pins(&self) -> impl Iterator<Item = (PathBuf, BorrowedFd<'_>)> {
        self.pins.iter().map(|(path, map)| (path.clone(), map.as_fd())).chain(self.counters.pins())
    }

    pub fn set_places(&self) -> SetSlots<'_> {
        SetSlots(self.sets.as_fd())
    }

    /// Opens the pins; where some are missing or of another version, a program for an empty plan makes them.
    pub fn open(root: &Path) -> Result<PinnedMaps> {
        let empty = NodePlan::default();
        let spec = LoadSpec { pins: Some(root.to_owned()), ..LoadSpec::default() };
        load_replacing_pins(&empty, &spec)?;
        let open = |map| open(root, map);
        let pinned = |(map, pin): (&str, &str)| Ok((root.join(pin), self::open(root, map)?));
        let mut maps = PinnedMaps {
            counters: CounterArrays::open(root)?,
            stats: open("STATS")?,
            node_addresses: open("NODE_ADDRS")?,
            peers: Peers { set: open("PEERS")?, ports: open("PEER_PORTS")? },
            tokens: open("TOKENS")?,
            tap: Tap::open(root)?,
            probes: open("PROBES")?,
            root: root.to_owned(),
            sets: open("SETS")?,
            pins: SHARED.into_iter().map(pinned).collect::<Result<_>>()?,
        };
        maps.open_new()?;
        ProbeRegistry(open("PROBES")?).clear().context(|| "clearing the health check map".into())?;
        Ok(maps)
    }

    /// Pins the maps if no program has needed them yet.
    pub fn redirect_maps(&mut self) -> Result<RedirectMaps> {
        let [(targets, _), (sockets, _)] = REDIRECT_STATE;
        let maps =
            RedirectMaps::new(redirects::open(&self.root, targets)?, redirects::open(&self.root, sockets)?);
        self.open_new()?;
        Ok(maps)
    }

    /// Opens the maps that the loader has pinned since the last call.
    pub fn open_new(&mut self) -> Result<()> {
        for (_, pin) in BALANCER_STATE.into_iter().chain(REDIRECT_STATE) {
            let path = self.root.join(pin);
            if path.exists() && self.pins.iter().all(|(known, _)| *known != path) {
                self.pins.push((path.clone(), open_pin(&path)?));
            }
        }
        self.counters.open_new()
    }
}

fn open(root: &Path, map: &str) -> Result<OwnedFd> {
    open_pin(&root.join(pin_of(map)))
}

fn open_pin(path: &Path) -> Result<OwnedFd> {
    bpf::get(path, Kind::Map).context(|| format!("opening the pin {}", path.display()))
}

pub fn map_id(map: BorrowedFd<'_>, name: &str) -> Result<u32> {
    let info = bpf::map_info(map).context(|| format!("querying the map {name}"))?;
    Ok(info.id)
}

/// Loads a program; a shared map of another shape, which only another version can have made, is made anew.
pub fn load_replacing_pins(plan: &NodePlan, spec: &LoadSpec) -> Result<Loaded> {
    for _ in 0..SHARED.len() + BALANCER_STATE.len() + REDIRECT_STATE.len() + COUNTER_CAPACITIES.len() {
        match load(plan, spec) {
            Err(LoadError::Pin { path, field, found, expected }) => {
                tracing::warn!(pin = %path.display(), field, found, expected, "recreating a shared map that has another version's layout");
                pin::remove(&path)?;
            }
            result => return result.map_err(Error::from),
        }
    }
    load(plan, spec).map_err(Error::from)
}
