//! Loads the kernel's `xdp_synproxy`, which `e2e/scripts/synproxy.sh` compiles.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use aya::maps::{Array, Map, MapData};
use sluice_datapath::bench::{Flows, Foreign, Repeatable};
use sluice_testkit::process::run;

use super::packets::{FLOODED_PORT, Packet};
use super::timing::time;

pub struct Peer {
    program: Foreign,
}

impl Peer {
    /// bpftool loads it, because it calls kernel functions and needs relocations against the kernel's types.
    pub fn load() -> anyhow::Result<Peer> {
        let object = cache()?.join("tools/xdp_synproxy.o");
        ensure!(object.exists(), "{} is missing: run `./setup.sh synproxy`", object.display());
        let pins = tempfile::Builder::new().prefix("synproxy").tempdir_in("/sys/fs/bpf")?;
        let directory = pins.path().to_string_lossy();
        run("bpftool", &["prog", "loadall", &object.to_string_lossy(), &directory, "pinmaps", &directory])?;
        let ports = Map::from_map_data(MapData::from_pin(pins.path().join("allowed_ports"))?)?;
        Array::<_, u16>::try_from(ports)?.set(0, &FLOODED_PORT, 0)?;
        Ok(Peer { program: Foreign::pinned(&pins.path().join("syncookie_xdp"))? })
    }

    /// Returns the nanoseconds for one of `count` packets.
    pub fn cost(&self, packet: Packet, ingress: u32, count: u32) -> anyhow::Result<f64> {
        let frame = packet.frame();
        let program = Repeatable::wrapped(self.program.program_fd(), &frame, &Flows::Valid)?;
        ensure!(packet.has_verdict(&program, ingress)?, "xdp_synproxy does not handle {packet:?}");
        time(&program, &frame, ingress, count, || ())
    }
}

/// Returns the directory into which `setup.sh` installs.
fn cache() -> anyhow::Result<PathBuf> {
    let under = |variable, rest| std::env::var_os(variable).map(|directory| Path::new(&directory).join(rest));
    let found = under("SLUICE_CACHE", "").or_else(|| under("XDG_CACHE_HOME", "sluice"));
    found.or_else(|| under("HOME", ".cache/sluice")).context("HOME is not set")
}
