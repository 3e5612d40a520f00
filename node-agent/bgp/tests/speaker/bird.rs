//! Starts BIRD in a new network namespace, and moves the calling thread into another one that is linked to it.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::process::{Child, Command};

use nix::sched::{CloneFlags, setns, unshare};
use tempfile::TempDir;

use crate::harness::wait_for;

pub struct Bird {
    process: Child,
    directory: TempDir,
}

impl Bird {
    /// Takes the options of the BGP protocol. Returns `None` if privileged tests are skipped.
    pub fn start(options: &str) -> Option<Self> {
        if std::env::var_os("SLUICE_SKIP_PRIVILEGED").is_some_and(|value| value == "1") {
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("config"), config(options)).unwrap();
        let node = enter_new_namespace();
        let _router = enter_new_namespace();
        let node_path = format!("/proc/{}/fd/{}", std::process::id(), node.as_raw_fd());
        ip(&format!("link add wire type veth peer name wire netns {node_path}"));
        configure_link(1);
        let arguments = "--pdeathsig KILL bird -f -c config -s socket".split(' ');
        let process = Command::new("setpriv").args(arguments).current_dir(&directory).spawn().unwrap();
        let bird = Self { process, directory };
        setns(node, CloneFlags::CLONE_NEWNET).unwrap();
        configure_link(2);
        bird.wait("show protocols node", &["Passive"]);
        Some(bird)
    }

    pub fn ask(&self, command: &str) -> String {
        let output =
            Command::new("birdc").args(["-s", "socket", command]).current_dir(&self.directory).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    #[track_caller]
    pub fn wait(&self, command: &str, texts: &[&str]) {
        wait_for(|| self.ask(command), |answer| texts.iter().all(|text| answer.contains(text)));
    }

    #[track_caller]
    pub fn wait_for_routes(&self, count: usize) {
        self.wait("show route count", &[&format!("Total: {count} of")]);
    }

    /// Counts the routes that BIRD has ever removed, however briefly.
    pub fn removals(&self) -> usize {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap().matches("> removed").count()
    }
}

impl Drop for Bird {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

fn config(options: &str) -> String {
    format!(
        r#"log "log" all;
        router id 192.0.2.1;
        protocol device {{}}
        protocol bfd {{ interface "*" {{ interval 300 ms; multiplier 20; }}; multihop {{ multiplier 20; }}; }}
        protocol bgp node {{
            local as 64512; passive; debug {{ routes }}; {options};
            ipv4 {{ import all; export none; }};
            ipv6 {{ import all; export none; }};
        }}"#
    )
}

fn enter_new_namespace() -> File {
    unshare(CloneFlags::CLONE_NEWNET)
        .expect("namespaces need root; SLUICE_SKIP_PRIVILEGED=1 skips this test");
    File::open("/proc/thread-self/ns/net").unwrap()
}

fn configure_link(host: u8) {
    ip(&format!("address add 192.0.2.{host}/24 dev wire"));
    ip(&format!("address add 2001:db8::{host}/64 dev wire nodad"));
    ip("link set wire up");
}

pub fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().unwrap().success(), "ip {arguments}");
}
