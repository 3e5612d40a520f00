//! Tests `/healthz` and `/readyz` as processes start and stop, and when a disk hangs.

use std::fs::{File, create_dir_all};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{eventually, run};

use super::{PATIENCE, filter, fleet, page};

const OPERATOR: u16 = 9090;
const AGENT: u16 = 9500;

/// Waits until the probe returns this status and a response that contains `part`.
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
fn probes_report_the_plan_and_the_connection() {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = fleet("slpr", directory.path());
    // The operator's first start creates the CA that the agent needs.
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

/// The watchdog's limit for one iteration of the reconciler.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A file system that can be frozen, so that writes hang as on disconnected storage.
struct Disk {
    path: PathBuf,
    /// Thaws the file system if the test is killed, because a blocked writer cannot be killed.
    thaw_timer: Option<Child>,
}

impl Disk {
    fn at(path: PathBuf) -> Disk {
        let image = path.with_extension("image");
        File::create(&image).unwrap().set_len(64 << 20).unwrap();
        create_dir_all(&path).unwrap();
        run("mkfs.ext4", &["-q", text(&image)]).unwrap();
        run("mount", &["-o", "loop", text(&image), text(&path)]).unwrap();
        Disk { path, thaw_timer: None }
    }

    fn hang(&mut self) {
        let save = format!("sleep 200; fsfreeze --unfreeze {}", text(&self.path));
        self.thaw_timer = Some(Command::new("sh").args(["-c", &save]).process_group(0).spawn().unwrap());
        run("fsfreeze", &["--freeze", text(&self.path)]).unwrap();
    }

    fn thaw(&mut self) {
        run("fsfreeze", &["--unfreeze", text(&self.path)]).unwrap();
        self.cancel_timer();
    }

    fn cancel_timer(&mut self) {
        if let Some(mut thaw_timer) = self.thaw_timer.take() {
            _ = killpg(Pid::from_raw(thaw_timer.id().cast_signed()), Signal::SIGKILL);
            _ = thaw_timer.wait();
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.thaw_timer.is_some() {
            _ = run("fsfreeze", &["--unfreeze", text(&self.path)]);
            self.cancel_timer();
        }
        _ = run("umount", &["--lazy", text(&self.path)]);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

mod slow {
    use super::*;

    #[test]
    fn an_operator_whose_disk_hangs_fails_its_liveness_probe() {
        let directory = tempfile::tempdir().unwrap();
        let mut fleet = fleet("slph", directory.path());
        let mut disk = Disk::at(fleet.data());
        fleet.start().unwrap();
        let first = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        disk.hang();
        fleet.write_policy("edge.yaml", &filter(5354)).unwrap();
        let late = STALL_TIMEOUT + PATIENCE;
        answers_within(late, &fleet.hub, OPERATOR, "/healthz", 503, "the reconciler has been stalled for 6");
        answers(&fleet.edges[0].netns, AGENT, "/healthz", 200, "ok");
        answers(&fleet.edges[0].netns, AGENT, "/readyz", 200, "");
        disk.thaw();
        answers(&fleet.hub, OPERATOR, "/healthz", 200, "ok");
        fleet.wait_ready("edge", 1, &first.hash, PATIENCE).unwrap();
        fleet.operator.as_mut().unwrap().stop(PATIENCE).unwrap();
    }
}
