//! Tests recovery from an agent crash immediately after each step of applying a plan or an address set.
//!
//! Each step is a `tracing` span. The test runs the real agent with one extra layer, which kills the process on exit from the
//! span named in a file. Production code contains no hook for this.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};

use clap::Parser;
use nix::libc::SIGKILL;
use nix::sys::signal::{Signal, raise};
use sluice_agent::args::Cli;
use sluice_agent::{Config, run};
use sluice_e2e::harness::fleet::Fleet;
use sluice_testkit::process::Process;
use tokio_util::sync::CancellationToken;
use tracing::Subscriber;
use tracing::span::Id;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use super::probes;
use super::{PATIENCE, finish, flow, watch};

/// This variable holds the path of a file that names the step after which the agent crashes.
const CRASH_FILE: &str = "SLUICE_TEST_CRASH_FILE";
const PLAN_STEPS: [&str; 8] =
    ["place-sets", "load", "self-test", "read-back", "swap", "retire", "persist", "confirm"];
const SET_STEPS: [&str; 7] = ["make-set", "place-sets", "read-back", "swap", "retire", "persist", "confirm"];

struct CrashPoint(PathBuf);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for CrashPoint {
    fn on_exit(&self, id: &Id, context: Context<'_, S>) {
        let step = context.span(id).expect("an exited span exists").name();
        if fs::read_to_string(&self.0).is_ok_and(|wanted| wanted == step) {
            fs::remove_file(&self.0).unwrap();
            raise(Signal::SIGKILL).unwrap();
        }
    }
}

/// The agent process for the tests below. Its arguments follow `--` on the test runner's command line.
#[test]
#[ignore = "started by another test, as a process of its own"]
fn agent_process() {
    let file = std::env::var_os(CRASH_FILE).expect("another test starts this one");
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let lines = lines.with_filter(tracing_subscriber::filter::LevelFilter::INFO);
    tracing_subscriber::registry().with(CrashPoint(file.into())).with(lines).init();
    let line = std::env::args_os().skip_while(|argument| argument != "--").skip(1);
    let config = Config::try_from(Cli::parse_from(line).run).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(run(config, CancellationToken::new())).unwrap();
}

#[test]
fn a_plan_is_applied_despite_a_crash_after_any_step() {
    die_after_each("slfp", &PLAN_STEPS, "edge", |fleet, version| {
        fleet.write_policy("edge.yaml", &probes::policy(version)).unwrap();
    });
}

#[test]
fn a_set_is_applied_despite_a_crash_after_any_step() {
    die_after_each("slfs", &SET_STEPS, "newest", |fleet, version| {
        fleet.write_policy("newest.txt", &probes::list(version)).unwrap();
    });
}

/// `edit` writes a version of the object. Version N drops the probes from source N.
fn die_after_each(prefix: &str, steps: &[&str], object: &str, edit: impl Fn(&Fleet, u8)) {
    let (mut fleet, directory) = super::fleet(prefix, 1);
    probes::write_objects(&fleet);
    edit(&fleet, 0);
    fleet.start_operator().unwrap();
    let crash_file = directory.path().join("crash");
    start_agent(&mut fleet, &crash_file);
    let (mut hash, probes, traffic) = watch(&fleet, object);
    probes.assert_newest(0);
    for (step, version) in steps.iter().zip(1..) {
        fs::write(&crash_file, step).unwrap();
        edit(&fleet, version);
        let agent = fleet.edges[0].agent.as_mut().unwrap();
        let status =
            agent.wait(PATIENCE).unwrap_or_else(|error| panic!("the agent never reached {step}: {error:#}"));
        assert_eq!(status.signal(), Some(SIGKILL), "{step}: {}", fleet.log_tails());
        assert!(!crash_file.exists(), "the agent died before {step}");
        flow(&traffic);
        // The agent has not reported the new version, so it must not be Ready.
        let statuses = fleet.statuses().unwrap();
        let status = statuses.iter().find(|status| status.name == object).unwrap();
        assert!(status.ready != "True" || status.hash == hash, "after {step}: {status:?}");

        start_agent(&mut fleet, &crash_file);
        hash = fleet.wait_ready(object, 1, &hash, PATIENCE).unwrap().hash;
        probes.assert_newest(version);
        flow(&traffic);
    }
    finish(traffic);
}

fn start_agent(fleet: &mut Fleet, crash_file: &Path) {
    let own = std::env::current_exe().unwrap().display().to_string();
    let through = [&own, "faults::crash_points::agent_process", "--exact", "--ignored", "--nocapture", "--"];
    let mut command = fleet.agent_command(0, &through).unwrap();
    command.env(CRASH_FILE, crash_file);
    let agent = Process::start(&fleet.edges[0].name, &fleet.options.directory, command).unwrap();
    fleet.edges[0].agent = Some(agent);
}
