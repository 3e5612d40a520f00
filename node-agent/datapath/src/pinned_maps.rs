//! Manages the maps that outlive every program: counters, statistics and node-local data.
//!
//! They are pinned below the root pin directory. The pins are a cache: a map with another shape is recreated, and one with an
//! unknown name is unpinned. An attached program holds its maps itself, so it runs unchanged until it is replaced.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use sluice_abi::SharedMap;
use sluice_plan::NodePlan;

use crate::bpf::{self, Kind};
use crate::counters::CounterArrays;
use crate::error::{Context, Error, Result};
use crate::load::{LoadError, LoadSpec, Loaded, load, open_shared, pins};
use crate::node_maps::Peers;
use crate::pin;
use crate::probes::ProbeRegistry;
use crate::rate_limits::Buckets;
use crate::redirect_maps::RedirectMaps;
use crate::sets::SetSlots;

pub struct PinnedMaps {
    pub counters: CounterArrays,
    pub stats: OwnedFd,
    pub node_addresses: OwnedFd,
    pub peers: Peers,
    pub probes: OwnedFd,
    pub replies: OwnedFd,
    root: PathBuf,
    sets: OwnedFd,
    set_fronts: OwnedFd,
    set_large_fronts: OwnedFd,
    tokens: OwnedFd,
    limit_tables: OwnedFd,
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

    pub fn buckets(&self) -> Buckets<'_> {
        Buckets { tokens: self.tokens.as_fd(), tables: self.limit_tables.as_fd() }
    }

    /// Returns the maps of maps that hold the address sets.
    pub fn set_places(&self) -> SetSlots<'_> {
        SetSlots {
            blocks: self.sets.as_fd(),
            fronts: self.set_fronts.as_fd(),
            large_fronts: self.set_large_fronts.as_fd(),
        }
    }

    /// Opens the pins. Loading a program for an empty plan first creates those that are missing or have another layout.
    pub fn open(root: &Path) -> Result<PinnedMaps> {
        if let Err(error) = unpin_unknown_maps(root) {
            tracing::warn!(%error, "cannot remove the pins of unknown maps; they take memory until the node reboots");
        }

        let empty = NodePlan::default();
        let spec = LoadSpec { pins: Some(root.to_owned()), ..LoadSpec::default() };
        load_replacing_pins(&empty, &spec)?;
        let open = |map| open(root, map);
        let mut maps = PinnedMaps {
            counters: CounterArrays::open(root)?,
            stats: open(SharedMap::Statistics)?,
            node_addresses: open(SharedMap::NodeAddresses)?,
            peers: Peers { set: open(SharedMap::Peers)?, ports: open(SharedMap::PeerPorts)? },
            tokens: open(SharedMap::Tokens)?,
            limit_tables: open(SharedMap::LimitTables)?,
            replies: open(SharedMap::Replies)?,
            probes: open(SharedMap::Probes)?,
            root: root.to_owned(),
            sets: open(SharedMap::Sets)?,
            set_fronts: open(SharedMap::SetFronts)?,
            set_large_fronts: open(SharedMap::SetLargeFronts)?,
            pins: Vec::new(),
        };
        maps.open_new()?;
        ProbeRegistry(open(SharedMap::Probes)?).clear().context(|| "clearing the health check map".into())?;
        Ok(maps)
    }

    /// Pins the maps if no program has needed them yet.
    pub fn redirect_maps(&mut self) -> Result<RedirectMaps> {
        let open = |map| open_shared(&self.root, map);
        let maps = RedirectMaps::new(open(SharedMap::RedirectTargets)?, open(SharedMap::RedirectSockets)?);
        self.open_new()?;
        Ok(maps)
    }

    /// Returns `None` until a program has needed the map.
    pub fn on_demand(&self, map: SharedMap) -> Option<OwnedFd> {
        open(&self.root, map).ok()
    }

    /// Opens the maps that the loader has pinned since the last call.
    pub fn open_new(&mut self) -> Result<()> {
        for map in SharedMap::ALL.iter().filter(|map| **map != SharedMap::Counters) {
            let path = self.root.join(map.pin());
            if path.exists() && self.pins.iter().all(|(known, _)| *known != path) {
                self.pins.push((path.clone(), open_pin(&path)?));
            }
        }
        self.counters.open_new()
    }
}

fn open(root: &Path, map: SharedMap) -> Result<OwnedFd> {
    open_pin(&root.join(map.pin()))
}

fn open_pin(path: &Path) -> Result<OwnedFd> {
    bpf::get(path, Kind::Map).context(|| format!("opening the pin {}", path.display()))
}

pub fn map_id(map: BorrowedFd<'_>, name: &str) -> Result<u32> {
    let info = bpf::map_info(map).context(|| format!("querying the map {name}"))?;
    Ok(info.id)
}

/// Loads a program. Recreates each shared map whose pin has another shape.
pub fn load_replacing_pins(plan: &NodePlan, spec: &LoadSpec) -> Result<Loaded> {
    // Each attempt replaces at most one pin.
    for _ in pins::all() {
        match load(plan, spec) {
            Err(LoadError::Pin { path, field, actual, expected }) => {
                tracing::warn!(pin = %path.display(), field, found = actual, expected, "recreating a shared map that has another version's layout");
                pin::remove(&path)?;
            }
            result => return result.map_err(Error::from),
        }
    }
    load(plan, spec).map_err(Error::from)
}

/// Unpins the maps in `root` that no shared map is named after, so that the kernel frees them with their last program.
fn unpin_unknown_maps(root: &Path) -> io::Result<()> {
    // Other tools also pin their maps at the top of a BPF file system.
    if is_mount_point(root)? {
        return Ok(());
    }

    let known: BTreeSet<PathBuf> = pins::all().map(|(name, _)| root.join(name)).collect();
    for entry in fs::read_dir(root)? {
        let path = entry?.path();
        if known.contains(&path) {
            continue;
        }
        let Ok(map) = bpf::get(&path, Kind::Map) else { continue };
        // The kernel empties a program array when its last pin goes, even if an attached program uses it.
        if bpf::map_info(map.as_fd())?.kind == bpf::MAP_TYPE_PROG_ARRAY {
            continue;
        }
        tracing::info!(pin = %path.display(), "removing the pin of an unknown map");
        fs::remove_file(&path)?;
    }
    Ok(())
}

fn is_mount_point(directory: &Path) -> io::Result<bool> {
    let parent = fs::metadata(directory.join(".."))?;
    Ok(fs::metadata(directory)?.dev() != parent.dev())
}
