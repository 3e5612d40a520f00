//! Tests an agent that runs out of memory or whose store file is corrupt.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};

use nix::libc::SIGKILL;
use sluice_testkit::process::Process;

use super::probes;
use super::{PATIENCE, enforcing, finish, flow, watch};

/// A memory cgroup. It is a child of the test's cgroup with cgroup v1, and of the root with v2.
struct Memory {
    dir: PathBuf,
    usage: &'static str,
    limit: &'static str,
}

impl Memory {
    fn new(name: &str) -> Memory {
        let (root, usage, limit) = match Path::new("/sys/fs/cgroup/memory").exists() {
            true => {
                let own = fs::read_to_string("/proc/self/cgroup").unwrap();
                let own = own
                    .lines()
                    .find_map(|line| line.split_once(":memory:/"))
                    .expect("the process has a memory cgroup")
                    .1;
                let root = Path::new("/sys/fs/cgroup/memory").join(own);
                (root, "memory.usage_in_bytes", "memory.limit_in_bytes")
            }
            false => (PathBuf::from("/sys/fs/cgroup"), "memory.current", "memory.max"),
        };
        let dir = root.join(name);
        fs::create_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}; root is needed", dir.display()));
        Memory { dir, usage, limit }
    }

    /// Limits the cgroup to its current usage plus `room` bytes.
    fn limit_growth(&self, room: u64) {
        let used: u64 = fs::read_to_string(self.dir.join(self.usage)).unwrap().trim().parse().unwrap();
        fs::write(self.dir.join(self.limit), (used + room).to_string()).unwrap();
    }

    /// Returns the number of OOM kills.
    fn kills(&self) -> u64 {
        let events = ["memory.oom_control", "memory.events"].map(|file| self.dir.join(file));
        let text = events.iter().find_map(|file| fs::read_to_string(file).ok()).unwrap();
        let kills = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        kills.and_then(|kills| kills.parse().ok()).expect("the cgroup has an oom_kill counter")
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        _ = fs::remove_dir(&self.dir);
    }
}

/// A set of this size does not fit into the headroom.
const ADDRESSES: u32 = 400_000;
/// Bytes of memory that the agent has left when the set arrives.
const HEADROOM: u64 = 2 << 20;

#[test]
fn enforcement_survives_an_oom_kill_and_the_agent_recovers() {
    let (mut fleet, _directory) = super::fleet("slfm", 1);
    probes::write_objects(&fleet);
    fleet.write_policy("newest.txt", &probes::list(0)).unwrap();
    fleet.start_operator().unwrap();
    let memory = Memory::new(&fleet.options.prefix);
    let join = format!("echo $$ > {}; exec \"$@\"", memory.dir.join("cgroup.procs").display());
    let command = fleet.agent_command(0, &["sh", "-c", &join, "sh"]).unwrap();
    let agent = Process::start("edge-1", &fleet.options.directory, command).unwrap();
    fleet.edges[0].agent = Some(agent);
    let (first, probes, traffic) = watch(&fleet, "newest");

    memory.limit_growth(HEADROOM);
    let crowd: String =
        (0..ADDRESSES).map(|n| format!("{}\n", Ipv4Addr::from(0x0a00_0000 + 5 * n))).collect();
    fleet.write_policy("newest.txt", &(probes::list(1) + &crowd)).unwrap();
    let status = fleet.edges[0].agent.as_mut().unwrap().wait(PATIENCE).unwrap();
    assert_eq!((status.signal(), memory.kills()), (Some(SIGKILL), 1), "{}", fleet.log_tails());
    flow(&traffic);
    probes.assert_newest(0);

    fleet.start_agent(0).unwrap();
    fleet.wait_ready("newest", 1, &first, PATIENCE).unwrap();
    probes.assert_newest(1);
    flow(&traffic);
    finish(traffic);
}

#[test]
fn an_agent_sets_a_corrupt_store_aside_and_keeps_its_certificate() {
    let (mut fleet, _directory, first, probes, traffic) = enforcing("slfd");
    fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
    let file = fleet.state(0).join("agent.redb");
    let mut bytes = fs::read(&file).unwrap();
    let half = bytes.len() / 2;
    bytes[half..].iter_mut().for_each(|byte| *byte ^= 0x5a);
    fs::write(&file, bytes).unwrap();
    fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();

    fleet.start_agent(0).unwrap();
    let agent = fleet.edges[0].agent.as_mut().unwrap();
    let has_reported = || Ok(agent.log().contains("is corrupt").then_some(()));
    sluice_testkit::process::eventually(PATIENCE, has_reported).unwrap();
    flow(&traffic);

    // The join token is used up, so the agent needs its certificate.
    fleet.wait_ready("edge", 1, &first, PATIENCE).unwrap();
    assert!(file.with_added_extension("damaged-1").exists());
    probes.assert_newest(1);
    flow(&traffic);
    finish(traffic);
}
