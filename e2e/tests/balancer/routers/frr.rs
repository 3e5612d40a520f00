//! Runs Debian's FRR as a router, with the configuration of the BGP guide.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use serde_json::Value;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{Process, eventually};

use crate::balancer::fixture::PATIENCE;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/frr.sh");
const CONFIG: &str = include_str!("../../../../docs/examples/frr.conf");
/// Each reply ends with these bytes and a status byte.
const END_OF_REPLY: [u8; 3] = [0; 3];

pub struct Frr {
    directory: PathBuf,
    daemons: Vec<Process>,
}

impl Frr {
    pub fn start(netns: &Netns, parent: &Path) -> Frr {
        let mut frr = Frr { directory: parent.join("frr"), daemons: Vec::new() };
        std::fs::create_dir(&frr.directory).unwrap();
        std::fs::write(frr.directory.join("bgpd.conf"), CONFIG).unwrap();
        for daemon in ["zebra", "bfdd", "bgpd"] {
            let mut command = netns.command(SCRIPT);
            command.arg(&frr.directory).arg(daemon);
            frr.daemons.push(Process::start(daemon, &frr.directory, command).unwrap());
            let started = eventually(PATIENCE, || Ok(frr.connect(daemon).ok()));
            assert!(started.is_ok(), "{daemon} did not start: {}", frr.log());
        }
        frr
    }

    /// Adds lines to the section `router bgp`.
    pub fn configure(&self, lines: &[&str]) {
        self.ask("bgpd", &[&["configure terminal", "router bgp 64512"], lines, &["end"]].concat());
    }

    /// Counts the BFD sessions that are up.
    pub fn bfd_sessions(&self) -> usize {
        let peers: Vec<Value> = serde_json::from_str(&self.ask("bfdd", &["show bfd peers json"])).unwrap();
        peers.iter().filter(|peer| peer["status"] == "up").count()
    }

    pub fn log(&self) -> String {
        self.daemons.iter().map(Process::log).collect()
    }

    fn connect(&self, daemon: &str) -> std::io::Result<UnixStream> {
        UnixStream::connect(self.directory.join(format!("{daemon}.vty")))
    }

    /// Runs commands that must succeed, and returns the output of the last.
    fn ask(&self, daemon: &str, commands: &[&str]) -> String {
        let mut socket = self.connect(daemon).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut output = String::new();
        for command in ["enable"].iter().chain(commands) {
            socket.write_all(format!("{command}\0").as_bytes()).unwrap();
            let (mut reply, mut byte) = (Vec::new(), [0]);
            loop {
                socket.read_exact(&mut byte).unwrap();
                if reply.ends_with(&END_OF_REPLY) {
                    break;
                }
                reply.extend(byte);
            }
            output = String::from_utf8_lossy(&reply).trim_end_matches('\0').to_owned();
            assert_eq!(byte, [0], "{command}: {output}");
        }
        output
    }
}
