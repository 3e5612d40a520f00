//! Measures the time to load a large address set from a list into the kernel, and to add one prefix to it.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use sluice_address_set::AddressSet;
use sluice_datapath::KernelSet;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_plan::Hash;
use sluice_policy::ListFormat;

use super::median;

/// Repetitions of the steps that take only milliseconds.
const ROUNDS: usize = 9;
const TIMEOUT: Duration = Duration::from_secs(60);
const LIST: &str = "listed.txt";
const SET: &str = "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {name: listed}\nspec: {files: [listed.txt]}\n";
const FILTER: &str = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {name: edge}\nspec:\n  \
                      interfaces: {names: [eth0]}\n  rules:\n  - name: listed\n    action: Drop\n    \
                      match: {sources: {sets: [listed]}}\n";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SetTimes {
    pub prefixes: usize,
    /// The operator parses the list.
    pub read_ms: f64,
    /// The operator splits the set into shards.
    pub cut_ms: f64,
    /// The agent assembles the set from its shards.
    pub join_ms: f64,
    /// The agent loads the set into the kernel and reads it back.
    pub kernel_ms: f64,
    pub kernel_bytes: u64,
    /// The agent applies a shard with one added prefix, and loads the set into the kernel.
    pub one_more_ms: f64,
    /// From starting everything with the list on disk to the node's confirmation.
    pub first_ms: f64,
    /// From saving the list with one line more to the node's confirmation.
    pub saved_ms: f64,
}

/// Measures `first_ms` and `saved_ms` with an operator in directory mode and one agent, and the other steps by direct calls.
pub fn measure(prefixes: usize) -> anyhow::Result<SetTimes> {
    let list = list(prefixes);
    let started = Instant::now();
    let read = sluice_sets::read_list(list.as_bytes(), ListFormat::Plain).context("the list")?;
    let set = read.addresses;
    let read_ms = ms(started);
    let ((manifest, shards), cut_ms) = timed(|| set.shards());
    let shards: std::collections::HashMap<Hash, _> =
        shards.into_iter().map(|shard| (shard.hash, shard.bytes)).collect();
    let (joined, join_ms) = timed(|| AddressSet::from_shards(&manifest, |hash| shards.get(&hash)));
    let (made, kernel_ms) = timed(|| KernelSet::make(manifest.hash(), joined.expect("the set's own shards")));
    let made = Arc::new(made?);
    let (first_ms, saved_ms) = fleet(&list)?;
    Ok(SetTimes {
        prefixes: set.len(),
        read_ms,
        cut_ms,
        join_ms,
        kernel_ms,
        kernel_bytes: made.bytes(),
        one_more_ms: one_more(&set)?,
        first_ms,
        saved_ms,
    })
}

fn one_more(set: &AddressSet) -> anyhow::Result<f64> {
    let (from, old) = set.shards();
    let more = |number: u8| -> AddressSet {
        [IpNet::from(net(Ipv4Addr::new(203, 0, 113, 2 * number), 32))].into_iter().collect()
    };
    let took = (1..=ROUNDS as u8).map(|number| {
        let (to, new) = set.union(&more(number)).shards();
        let bytes = |hash| old.iter().chain(&new).find(|shard| shard.hash == hash).map(|shard| &shard.bytes);
        let start = Instant::now();
        let followed = set.follow(&from, &to, bytes)?;
        KernelSet::make(to.hash(), followed)?;
        Ok(ms(start))
    });
    Ok(median(took.collect::<anyhow::Result<Vec<f64>>>()?))
}

fn fleet(list: &str) -> anyhow::Result<(f64, f64)> {
    let directory = tempfile::tempdir()?;
    let mut fleet = Fleet::build(Options::unique("slbs", 1, directory.path()))?;
    fleet.write_policy(LIST, list)?;
    fleet.write_policy("listed.yaml", SET)?;
    fleet.write_policy("edge.yaml", FILTER)?;
    let start = Instant::now();
    fleet.start()?;
    let mut last = fleet.wait_ready("listed", 1, "", TIMEOUT)?.hash;
    let first_ms = ms(start);
    let took = (1..=ROUNDS).map(|number| {
        let list = format!("{list}203.0.113.{}\n", 2 * number);
        let start = Instant::now();
        fleet.write_policy(LIST, &list)?;
        last = fleet.wait_ready("listed", 1, &last, TIMEOUT)?.hash;
        Ok(ms(start))
    });
    Ok((first_ms, median(took.collect::<anyhow::Result<Vec<f64>>>()?)))
}

/// Returns prefixes that are spread over the address space. Half of them are single addresses.
fn list(prefixes: usize) -> String {
    let line = |number: u32| {
        let address = Ipv4Addr::from(number.wrapping_mul(0x9e37_79b1));
        format!("{}\n", net(address, 32 - (number % 4 * (number % 3)) as u8))
    };
    (0..prefixes as u32).map(line).collect()
}

fn net(address: Ipv4Addr, length: u8) -> Ipv4Net {
    Ipv4Net::new(address, length).expect("at most 32").trunc()
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let start = Instant::now();
    let done = work();
    (done, ms(start))
}

fn ms(start: Instant) -> f64 {
    start.elapsed().as_secs_f64() * 1e3
}

impl SetTimes {
    /// Returns each step's name and milliseconds.
    pub fn steps(&self) -> [(String, f64); 7] {
        let (prefixes, mebibytes) = (self.prefixes, self.kernel_bytes >> 20);
        [
            (format!("list of {prefixes} prefixes, from startup until the node confirms it"), self.first_ms),
            ("of that, the operator parses the list".to_owned(), self.read_ms),
            ("of that, the operator shards it".to_owned(), self.cut_ms),
            ("of that, the agent assembles the shards".to_owned(), self.join_ms),
            (format!("of that, the agent loads and reads back {mebibytes} MiB"), self.kernel_ms),
            ("one more line in that list, until the node confirms it".to_owned(), self.saved_ms),
            ("of that, the agent adds the prefix".to_owned(), self.one_more_ms),
        ]
    }
}
