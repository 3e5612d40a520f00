//! Tests rapid edits of one object and changes to many objects at once.

use std::assert_matches;
use std::fmt::Write;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use sluice_e2e::harness::fleet::Fleet;
use sluice_proto::v1::{ListRequest, PolicyStatus};
use sluice_testkit::process::eventually;

use super::probes::{self, SOURCES};
use super::{PATIENCE, enforcing, finish, flow};

const EDITS: u32 = 1_000;
const EDIT_INTERVAL: Duration = Duration::from_millis(10);
/// This exceeds a node's filter limit, so most are rejected.
const OBJECTS: usize = 1_000;
const MAX_FILTERS: usize = 64;
/// The number of address sets, which have statuses too.
const SETS: usize = 1;
/// Filter N drops this port plus N.
const PORT: u16 = 20_000;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// A debug build needs this long for programs with a thousand rules.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// Records a file's modification times.
struct Replaced {
    file: PathBuf,
    at: Vec<SystemTime>,
}

impl Replaced {
    fn poll(&mut self) {
        let Ok(now) = std::fs::metadata(&self.file).and_then(|found| found.modified()) else { return };
        if self.at.last() != Some(&now) {
            self.at.push(now);
        }
    }
}

/// The number of objects in each state.
struct Counts {
    all: usize,
    ready: usize,
    invalid: usize,
    held: usize,
}

fn until(fleet: &Fleet, what: &str, holds: impl Fn(&Counts) -> bool) {
    let mut last = (0, 0, 0, 0);
    let waited = eventually(LONG_TIMEOUT, || {
        // A thousand edits can keep the operator busy for longer than the request timeout.
        let all = match fleet.statuses() {
            Err(error) if is_late(&error) => return Ok(None),
            all => all?,
        };
        let count = |is: fn(&PolicyStatus) -> bool| all.iter().filter(|status| is(status)).count();
        let counts = Counts {
            all: all.len(),
            ready: count(|status| status.ready == "True"),
            invalid: count(|status| status.ready == "False" && status.reason == "Invalid"),
            held: count(|status| status.reason == "MassDeletion"),
        };
        last = (counts.all, counts.ready, counts.invalid, counts.held);
        Ok(holds(&counts).then_some(()))
    });
    waited.unwrap_or_else(|error| panic!("{what}: {error:#} {last:?}{}", fleet.log_tails()));
}

fn is_late(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|status: &tonic::Status| status.code() == tonic::Code::Cancelled)
}

/// Returns the offsets from `PORT` at which a SYN times out. All ports are closed, so an unfiltered SYN gets a reset.
fn dropped(fleet: &Fleet) -> Vec<usize> {
    let is_dropped = |number: &usize| {
        let port = PORT + u16::try_from(*number).unwrap();
        let to = SocketAddr::from(([10, 80, 1, 2], port));
        let error = TcpStream::connect_timeout(&to, CONNECT_TIMEOUT).expect_err("the port is closed");
        assert_matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::TimedOut, "{to}: {error}");
        error.kind() == ErrorKind::TimedOut
    };
    fleet.hub.spawn(move || (0..OBJECTS).filter(is_dropped).collect()).join().unwrap()
}

/// Returns `OBJECTS` filters, none of which matches the background traffic.
fn many() -> String {
    let mut text = String::new();
    for number in 0..OBJECTS {
        let port = usize::from(PORT) + number;
        write!(
            text,
            "---\napiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: many-{number}}}\nspec:\n  \
             interfaces: {{names: [eth0]}}\n  rules:\n  - name: port\n    action: Drop\n    \
             match: {{protocols: [TCP], destinationPorts: [\"{port}\"]}}\n"
        )
        .unwrap();
    }
    text
}

mod slow {
    use super::*;

    #[test]
    fn a_hundred_edits_per_second_converge_on_the_last_one() {
        let (fleet, _directory, first, probes, traffic) = enforcing("slfe");
        let file = fleet.data().join("status/xdpfilter-edge.yaml");
        let mut status = Replaced { file, at: Vec::new() };
        let begun = Instant::now();
        let mut newest = 0;
        for edit in 1..=EDITS {
            // This modulus makes the last version differ from the first.
            newest = u8::try_from(edit % u32::from(SOURCES - 1)).unwrap();
            fleet.write_policy("edge.yaml", &probes::policy(newest)).unwrap();
            status.poll();
            sleep((EDIT_INTERVAL * edit).saturating_sub(begun.elapsed()));
        }
        let took = begun.elapsed();
        eventually(PATIENCE, || Ok(probes.is_newest(newest).then_some(())))
            .unwrap_or_else(|error| panic!("{error:#}: {:?}{}", fleet.statuses(), fleet.log_tails()));
        fleet.wait_ready("edge", 1, &first, PATIENCE).unwrap();
        println!("{EDITS} edits in {took:?}, status written {} times", status.at.len() - 1);
        assert!(status.at.len() > 2, "the status was written");
        let gaps = status.at.windows(2).map(|pair| pair[1].duration_since(pair[0]).unwrap());
        let shortest = gaps.min().unwrap();
        assert!(shortest > Duration::from_millis(900), "{shortest:?}");
        flow(&traffic);
        finish(traffic);
    }

    #[test]
    fn a_thousand_policies_are_added_at_once_and_deleted_after_confirmation() {
        let (fleet, _directory, _, probes, traffic) = enforcing("slfo");

        let begun = Instant::now();
        fleet.write_policy("many.yaml", &many()).unwrap();
        until(&fleet, "the node reaches its filter limit", |counts| {
            counts.ready == MAX_FILTERS + SETS
                && counts.invalid == counts.all - counts.ready
                && counts.all > OBJECTS
        });
        println!("{OBJECTS} policies: active or rejected after {:?}", begun.elapsed());
        let ready = fleet.statuses().unwrap().into_iter().filter(|status| status.ready == "True");
        let number = |status: PolicyStatus| status.name.strip_prefix("many-")?.parse().ok();
        let mut ready: Vec<usize> = ready.filter_map(number).collect();
        ready.sort_unstable();
        assert_eq!(dropped(&fleet), ready, "exactly the Ready filters are enforced");
        flow(&traffic);

        // Deleting more than half of all objects at once needs confirmation.
        std::fs::remove_file(fleet.policies().join("many.yaml")).unwrap();
        // One active filter, `edge`, was not deleted.
        until(&fleet, "the deletion awaits confirmation", |counts| {
            counts.held == MAX_FILTERS - 1 && counts.ready == 1 + SETS && counts.all > OBJECTS
        });
        fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();
        eventually(LONG_TIMEOUT, || Ok(probes.is_newest(1).then_some(()))).expect("edits are still applied");
        let confirmed =
            fleet.ask(async |mut operator| Ok(operator.confirm_deletion(ListRequest::default()).await?));
        confirmed.unwrap();
        let begun = Instant::now();
        until(&fleet, "the filters are deleted", |counts| {
            counts.ready == counts.all && counts.all == 1 + SETS
        });
        println!("gone after {:?}", begun.elapsed());
        probes.assert_newest(1);
        flow(&traffic);
        finish(traffic);
    }
}
