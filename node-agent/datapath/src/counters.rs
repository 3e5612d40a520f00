//! Reads counters and statistics, summed over all CPUs.

mod sharded;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use sluice_abi::{COUNTER_SHARDS, Counted, Counter, STATS, Stat, VERDICTS};

use crate::bpf::{self, Kind};
use crate::error::{Context, Result};
use crate::load::pins::SHARDED_PIN;
use crate::load::{COUNTER_CAPACITIES, counters_pin};
use crate::records::records;
use crate::slots::{SlotKey, SlotTable};

/// Above this number of possible CPUs, the largest per-CPU array would take more than 144 MiB.
pub const MANY_CPUS: usize = 64;

/// The counters of one rule, default action, VIP or backend since its slot was allocated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub pass: Counter,
    pub drop: Counter,
    pub next: Counter,
    /// Would have been acted on if the rule or its filter were not in Audit.
    pub audited: Counter,
    /// Too long for the path MTU to a backend after encapsulation. Only VIPs have this count.
    pub oversize: Counter,
    /// Continued with the next rule.
    pub continued: Counter,
}

/// Node-wide statistics, by [`Stat`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats([u64; 2 * STATS as usize]);

impl Stats {
    /// [`Stat::Packets`] includes the packets of sampled interfaces.
    pub fn get(&self, stat: Stat) -> u64 {
        let on_sampled_interfaces = if stat == Stat::Packets { self.0[Stat::SamplePool as usize] } else { 0 };
        self.0[stat as usize] + on_sampled_interfaces
    }
}

/// The node's counter arrays, one for each capacity that a program has needed since boot.
///
/// A slot's count is its sum over the arrays. A plan can therefore outgrow an array without a copy, and without losing a packet
/// that the previous program counts during the swap.
pub struct CounterArrays {
    root: PathBuf,
    by_capacity: BTreeMap<u32, OwnedFd>,
    sharded: Option<OwnedFd>,
}

impl CounterArrays {
    pub fn open(root: &Path) -> Result<CounterArrays> {
        let mut arrays = CounterArrays { root: root.to_owned(), by_capacity: BTreeMap::new(), sharded: None };
        arrays.open_new()?;
        Ok(arrays)
    }

    /// Opens the arrays that the loader has pinned since the last call.
    pub fn open_new(&mut self) -> Result<()> {
        let open =
            |path: &Path| bpf::get(path, Kind::Map).context(|| format!("opening the pin {}", path.display()));
        for capacity in COUNTER_CAPACITIES {
            let path = self.root.join(counters_pin(capacity));
            if !self.by_capacity.contains_key(&capacity) && path.exists() {
                self.by_capacity.insert(capacity, open(&path)?);
            }
        }
        let path = self.root.join(SHARDED_PIN);
        if self.sharded.is_none() && path.exists() {
            self.sharded = Some(open(&path)?);
        }
        Ok(())
    }

    pub fn pins(&self) -> impl Iterator<Item = (PathBuf, BorrowedFd<'_>)> {
        self.by_capacity
            .iter()
            .map(|(capacity, map)| (self.root.join(counters_pin(*capacity)), map.as_fd()))
            .chain(self.sharded.iter().map(|map| (self.root.join(SHARDED_PIN), map.as_fd())))
    }

    pub fn read(&self, slots: &SlotTable) -> Result<BTreeMap<SlotKey, Counts>> {
        let end = slots.taken().max().map_or(0, |last| last + 1);
        let sums: Vec<Vec<Counter>> =
            (0..VERDICTS).map(|verdict| self.sums(verdict, end)).collect::<Result<_>>()?;
        let sum = |slot: u32, counted: Counted| sums[counted as usize][slot as usize];
        let counts = slots.iter().map(|(key, slot)| {
            let counts = Counts {
                pass: sum(slot, Counted::Pass),
                drop: sum(slot, Counted::Drop),
                next: sum(slot, Counted::Next),
                audited: sum(slot, Counted::Audited),
                oversize: sum(slot, Counted::Oversize),
                continued: sum(slot, Counted::Continue),
            };
            (key.clone(), counts)
        });
        Ok(counts.collect())
    }

    /// Sums one verdict of the slots below `end` over all arrays and CPUs, with one batched read per array.
    fn sums(&self, verdict: u32, end: u32) -> Result<Vec<Counter>> {
        let mut sums = vec![Counter::default(); end as usize];
        for (&capacity, map) in &self.by_capacity {
            let elements = bpf::per_cpu_elements(map.as_fd(), verdict * capacity, end.min(capacity), cpus()?);
            let elements = elements.context(|| "reading the counters".into())?;
            for (sum, per_cpu) in sums.iter_mut().zip(elements) {
                let counters = records::<Counter>(&per_cpu);
                *sum = counters.fold(*sum, add);
            }
        }
        if let Some(map) = &self.sharded {
            for shard in 0..COUNTER_SHARDS.min(cpus()? as u32) {
                let counters = sharded::read(map.as_fd(), shard, verdict, end)
                    .context(|| "reading the counters".into())?;
                for (sum, counter) in sums.iter_mut().zip(counters) {
                    *sum = add(*sum, counter);
                }
            }
        }
        Ok(sums)
    }

    /// Resets these slots in every array, for their next owners.
    pub fn zero(&self, slots: &[u32]) -> Result<()> {
        for (&capacity, map) in &self.by_capacity {
            let in_array = slots.iter().filter(|slot| **slot < capacity);
            let elements: Vec<u32> = in_array
                .flat_map(|slot| (0..VERDICTS).map(move |verdict| verdict * capacity + slot))
                .collect();
            bpf::zero_per_cpu(map.as_fd(), &elements, cpus()?)
                .context(|| format!("clearing {} counter slots", slots.len()))?;
        }
        if let Some(map) = &self.sharded {
            sharded::zero(map.as_fd(), slots)
                .context(|| format!("clearing {} counter slots", slots.len()))?;
        }
        Ok(())
    }
}

pub fn read_stats(map: BorrowedFd<'_>) -> Result<Stats> {
    let elements =
        bpf::per_cpu_elements(map, 0, 2 * STATS, cpus()?).context(|| "reading the statistics".into())?;
    let mut stats = Stats::default();
    for (sum, per_cpu) in stats.0.iter_mut().zip(&elements) {
        *sum = records::<u64>(per_cpu).sum();
    }
    Ok(stats)
}

/// Returns a statistic's value on each CPU.
pub fn read_stat(map: BorrowedFd<'_>, stat: Stat) -> Result<Vec<u64>> {
    let element = bpf::per_cpu_elements(map, stat as u32, 1, cpus()?);
    let element = element.context(|| "reading a statistic".into())?;
    Ok(records(&element.concat()).collect())
}

/// Returns the number of possible CPUs. The kernel keeps a per-CPU value for each.
pub fn cpus() -> Result<usize> {
    aya::util::nr_cpus()
        .map(|count| count.get() as usize)
        .map_err(|(path, error)| io::Error::other(format!("{path}: {error}")))
        .context(|| "counting CPUs".into())
}

fn add(a: Counter, b: Counter) -> Counter {
    Counter { packets: a.packets.wrapping_add(b.packets), bytes: a.bytes.wrapping_add(b.bytes) }
}
