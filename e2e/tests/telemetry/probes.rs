//! Tests `/healthz` and `/readyz` as processes start and stop, and when a disk hangs.

use std::fs::{File, create_dir_all};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use sluice_e2e::harness::netns::Netns;
use sluice_e2e::harness::process::{eventually, run};

use super::{PATIENCE, filter, fleet, page};

const OPERATOR: u16 = 9090;
const AGENT: u16 = 9500;

/// Waits until the probe answers so.
#[track_caller]
fn answers(netns: &Netns, port: u16, path: &'static str, status: u16, part: &str) {
    answers_within(PATIENCE, netns, port, path, status, part);
}

#[track_caller]
fn answers_within(within: Duration, netns: &Netns, port: u16, path: &'static str, status: u16, part: &str) {
    let mut last = None;
    let answered = eventually(within, || {
        last = page(netns, port, path);
        let head = format!("HTTP/1.1 {status} ");
        let is_it = last.as_ref().is_some_and(|page| page.starts_with(&head) && page.contains(part));
        Ok(is_it.then_some(()))
    });
    answered.unwrap_or_else(|error| panic!("{path}: {error}: not {status} {part}: {last:?}"));
}

#[test]
fn probes_say_what_is_in_force_and_what_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = fleet("slpr", directory.path());
    // Makes the authority that the agent must know.
    fleet.start_operator().unwrap();
    answers(&fleet.hub, OPERATOR, "/readyz", 200, "ok");
    answers(&fleet.hub, OPERATOR, "/healthz", 200, "ok");
    fleet.operator.as_mut().unwrap().stop(PATIENCE).unwrap();
    fleet.start_agent(0).unwrap();
    answers(&fleet.edges[0].netns, AGENT, "/healthz", 200, "ok");
    answers(&fleet.edges[0].netns, AGENT, "/readyz", 503, "no plan, and no connection to the operator: ");

    fleet.start_operator().unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    answers(&fleet.edges[0].netns, AGENT, "/readyz", 200, "ok");
    fleet.operator.as_mut().unwrap().stop(PATIENCE).unwrap();
    answers(&fleet.edges[0].netns, AGENT, "/readyz", 200, "enforcing the last plan; no operator connected");
    answers(&fleet.edges[0].netns, AGENT, "/healthz", 200, "ok");
}

/// No turn of what decides takes longer.
const LONGEST_TURN: Duration = Duration::from_secs(60);

/// A file system whose writers can be made to hang, as behind a cable that is out.
struct Disk {
    path: PathBuf,
    /// Has it go on if this process is killed: who hangs cannot be.
    saviour: Option<Child>,
}

impl Disk {
    fn at(path: PathBuf) -> Disk {
        let image = path.with_extension("image");
        File::create(&image).unwrap().set_len(64 << 20).unwrap();
        create_dir_all(&path).unwrap();
        run("mkfs.ext4", &["-q", text(&image)]).unwrap();
        run("mount", &["-o", "loop", text(&image), text(&path)]).unwrap();
        Disk { path, saviour: None }
    }

    fn hang(&mut self) {
        let save = format!("sleep 200; fsfreeze --unfreeze {}", text(&self.path));
        self.saviour = Some(Command::new("sh").args(["-c", &save]).process_group(0).spawn().unwrap());
        run("fsfreeze", &["--freeze", text(&self.path)]).unwrap();
    }

    fn go_on(&mut self) {
        run("fsfreeze", &["--unfreeze", text(&self.path)]).unwrap();
        self.dismiss();
    }

    fn dismiss(&mut self) {
        if let Some(mut saviour) = self.saviour.take() {
            _ = killpg(Pid::from_raw(saviour.id().cast_signed()), Signal::SIGKILL);
            _ = saviour.wait();
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.saviour.is_some() {
            _ = run("fsfreeze", &["--unfreeze", text(&self.path)]);
            self.dismiss();
        }
        _ = run("umount", &["--lazy", text(&self.path)]);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("made here")
}

#[test]
fn an_operator_whose_disk_hangs_says_that_it_does_not_go_on() {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = fleet("slph", directory.path());
    let mut disk = Disk::at(fleet.data());
    fleet.start().unwrap();
    let first = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    disk.hang();
    fleet.write_policy("edge.yaml", &filter(5354)).unwrap();
    let late = LONGEST_TURN + PATIENCE;
    answers_within(late, &fleet.hub, OPERATOR, "/healthz", 503, "the reconciler has been stalled for 6");
    answers(&fleet.edges[0].netns, AGENT, "/healthz", 200, "ok");
    answers(&fleet.edges[0].netns, AGENT, "/readyz", 200, "");
    disk.go_on();
    answers(&fleet.hub, OPERATOR, "/healthz", 200, "ok");
    fleet.wait_ready("edge", 1, &first.hash, PATIENCE).unwrap();
    fleet.operator.as_mut().unwrap().stop(PATIENCE).unwrap();
}
