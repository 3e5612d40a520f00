//! Connects a generator to a receiver in two private network namespaces, takes samples, and checks the filter's verdicts.

use std::time::Duration;

use anyhow::ensure;
use sluice_testkit::netns::Netns;

use super::cpus::Cpus;
use super::curve::Sample;
use super::generator::{CABLE, Generator};
use super::receiver::{Filter, Receiver, mac_text};
use super::traffic::{RECEIVER_MAC, Traffic};
use super::{counters, sampling};

/// The first sample checks the verdicts. All its frames fit into the receive queue, so a busy machine loses none.
const CHECK_RATE: f64 = 100_000.0;
const CHECK_LENGTH: Duration = Duration::from_millis(10);

pub struct Testbed {
    pub name: &'static str,
    filters: bool,
    traffic: Traffic,
    cpus: Cpus,
    generator: Generator,
    receiver: Receiver,
    generator_netns: Netns,
    receiver_netns: Netns,
}

impl Testbed {
    /// # Errors
    /// The setup fails, or the filter passes the flood or drops a probe.
    pub fn new(filter: Filter<'_>, traffic: &Traffic, cpus: Cpus) -> anyhow::Result<Testbed> {
        let (generator_netns, receiver_netns) = (Netns::without_ipv6()?, Netns::without_ipv6()?);
        generator_netns.inside(|| receiver_netns.plug(CABLE, &mac_text(RECEIVER_MAC)))?;
        let testbed = Testbed {
            name: filter.name(),
            filters: !matches!(filter, Filter::None),
            traffic: traffic.clone(),
            cpus,
            receiver: receiver_netns.inside(|| Receiver::new(filter, traffic))?,
            generator: generator_netns.inside(|| Generator::new(traffic, cpus.receiver))?,
            generator_netns,
            receiver_netns,
        };
        testbed.check_at_low_rate()?;
        Ok(testbed)
    }

    /// Floods at `rate` packets per second, or as fast as the generator can if that is less.
    pub fn sample(&self, rate: f64, length: Duration) -> anyhow::Result<Sample> {
        let before = self.processed()?;
        let sample = sampling::run((&self.generator, &self.receiver), self.cpus, rate, length)?;
        let processed = self.processed()? - before;
        Ok(Sample {
            overflowed: (sample.flood_offered + sample.probes_sent).saturating_sub(processed),
            ..sample
        })
    }

    fn processed(&self) -> anyhow::Result<u64> {
        self.generator_netns.inside(|| counters::processed(CABLE))
    }

    fn check_at_low_rate(&self) -> anyhow::Result<()> {
        let sample = self.sample(CHECK_RATE, CHECK_LENGTH)?;
        ensure!(
            sample.overflowed == 0,
            "{} frames did not reach the receiver's interface",
            sample.overflowed
        );
        let arrived = sample.latencies.len() as u64;
        ensure!(
            arrived == sample.probes_sent,
            "with {}, {arrived} of {} probes arrived ({}): \
             choose probes that pass with --probe-source, --probe-port and --target",
            self.name,
            sample.probes_sent,
            self.traffic.describe_probes()
        );
        self.check_verdicts().map(drop)
    }

    /// Returns the number of flood packets that have reached UDP or TCP so far.
    ///
    /// # Errors
    /// A filter has passed over 1% of the flood, or the unfiltered host has rejected most of it as invalid.
    pub fn check_verdicts(&self) -> anyhow::Result<u64> {
        let delivered = self.receiver_netns.inside(counters::delivered)?;
        let passed = delivered.total.saturating_sub(delivered.read);
        let processed = self.processed()?.saturating_sub(delivered.read);
        let found = format!(
            "with {}, {passed} of {processed} flood packets passed ({})",
            self.name,
            self.traffic.describe_flood()
        );
        if self.filters {
            ensure!(
                passed * 100 <= processed,
                "{found}: choose a flood that it drops with the --flood options"
            );
        } else {
            ensure!(passed * 2 >= processed, "{found}: choose --flood-sources that the kernel accepts");
        }
        Ok(passed)
    }
}
