//! Runs the scale benchmark on fleets of increasing size.

use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::time::sleep;

use super::agent::Seen;
use super::curve::Curve;
use super::fleet::Fleet;
use super::handshakes::Port;
use super::leader;
use super::operator::{Operator, Usage, policies};
use super::options::Options;
use super::policies::{ALL, Policies, SET};
use super::report::{Full, Report, Stage};
use super::writes::Writes;
use crate::median;

/// Status writes can lag far behind, because they are limited to fifty objects per second.
const STATUS_TIMEOUT: Duration = Duration::from_secs(300);
/// Longer than the status writer's pause between two passes over the largest fleet.
const QUIET_PERIOD: Duration = Duration::from_secs(8);
/// Long enough for all writes that an edit causes.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// An operator in directory mode and its fleet.
struct Testbed {
    policies: Policies,
    operator: Operator,
    writes: Writes,
    fleet: Fleet,
    edited: i64,
    place: TempDir,
}

pub async fn measure(options: &Options) -> anyhow::Result<Report> {
    let mut report = Report::new()?;
    for (index, &agents) in options.agents.iter().enumerate() {
        eprintln!("{agents} agents");
        let mut testbed = Testbed::start(agents, options.classes)?;
        report.stages.push(testbed.stage(options).await?);
        if index + 1 == options.agents.len() {
            report.full = Some(testbed.full(options).await?);
            report.handshakes = Some(testbed.handshakes().await?.as_secs_f64());
        }
    }
    if options.replicated > 0 {
        eprintln!("three replicas");
        report.leader = Some(leader::killed(options).await?);
    }
    Ok(report)
}

impl Testbed {
    fn start(agents: usize, classes: usize) -> anyhow::Result<Testbed> {
        let place = tempfile::tempdir()?;
        let policies = Policies::new(&policies(place.path()), classes)?;
        let mut operator = Operator::new(place.path(), "operator")?;
        let fleet = Fleet::new(place.path(), agents, classes, operator.address.to_string())?;
        let writes = Writes::watch(&operator.status())?;
        operator.start()?;
        operator.wait_ready()?;
        Ok(Testbed { policies, operator, writes, fleet, edited: 1, place })
    }

    async fn stage(&mut self, options: &Options) -> anyhow::Result<Stage> {
        let (join, join_cpu) = self.start_without_plans().await?;
        eprintln!("  joined after {:.2} s", join.last());
        // Keep the closing of thousands of connections out of the cold start time.
        self.fleet.stop();
        sleep(SETTLE_TIME).await;
        let (cold, cold_cpu) = self.start_without_plans().await?;
        eprintln!("  cold start took {:.2} s", cold.last());
        let restart = self.restart().await?;
        let (reconnect, reconnect_bytes, replanned) = self.reconnect().await?;
        self.writes.quiet(QUIET_PERIOD, STATUS_TIMEOUT).await?;
        let (cpu, steady_writes) = self.steady(options.steady).await?;
        let (mut edits, received) = (Vec::new(), self.fleet.received());
        for _ in 0..options.edits {
            edits.push(self.edit().await?);
        }
        let edit_bytes = self.most_since(&received) / options.edits.max(1) as u64;
        let Usage { rss_mib, peak_mib, .. } = self.operator.usage()?;
        let middle = median(edits.iter().map(|(curve, _)| curve.until(0.99)));
        let edit = edits.iter().find(|(curve, _)| curve.until(0.99) == middle);
        Ok(Stage {
            agents: self.fleet.updates().len(),
            join,
            join_cpu,
            cold,
            cold_cpu,
            restart,
            reconnect,
            reconnect_bytes,
            replanned,
            cpu_percent: cpu * 100.0,
            steady_writes,
            edit: edit.map_or_default(|(curve, _)| curve.clone()),
            edit_bytes,
            edit_writes: edits.iter().map(|(_, writes)| *writes).max().unwrap_or_default(),
            rss_mib,
            peak_mib,
        })
    }

    /// Starts all agents without plans. Returns their delays and the operator's CPU seconds.
    async fn start_without_plans(&mut self) -> anyhow::Result<(Curve, f64)> {
        let (before, start, edited) = (self.operator.usage()?.cpu, Instant::now(), self.edited);
        self.fleet.start();
        let curve = self.fleet.until(start, |_, seen| seen.generation(ALL) == edited).await?;
        Ok((curve, (self.operator.usage()?.cpu - before).as_secs_f64()))
    }

    /// Measures the agents' TLS handshakes without an operator.
    async fn handshakes(&mut self) -> anyhow::Result<Duration> {
        self.fleet.stop();
        self.operator.kill()?;
        let port = Port::open(self.place.path()).await?;
        self.fleet.shake_hands(port.address).await
    }

    /// Kills and restarts the operator.
    async fn restart(&mut self) -> anyhow::Result<Curve> {
        // Let pending commits finish.
        sleep(SETTLE_TIME).await;
        let updates = self.fleet.updates();
        self.operator.kill()?;
        let start = Instant::now();
        self.operator.start()?;
        self.fleet.until(start, |index, seen| seen.updates > updates[index]).await
    }

    /// Restarts all agents. Returns their delays, the most bytes that any received and sent, and the number of plan commits.
    async fn reconnect(&mut self) -> anyhow::Result<(Curve, (u64, u64), usize)> {
        sleep(SETTLE_TIME).await;
        let (planned, start) = (self.operator.planned(), Instant::now());
        self.fleet.restart();
        let back = self.fleet.until(start, |_, seen| seen.updates > 0).await?;
        let most = |bytes: Vec<u64>| bytes.into_iter().max().unwrap_or_default();
        let bytes = (most(self.fleet.received()), most(self.fleet.sent()));
        Ok((back, bytes, self.operator.planned() - planned))
    }

    /// Returns the idle operator's CPU usage in cores, and the number of status writes.
    async fn steady(&self, time: Duration) -> anyhow::Result<(f64, usize)> {
        let (before, writes, start) = (self.operator.usage()?, self.writes.count(), Instant::now());
        sleep(time).await;
        let used = self.operator.usage()?.cpu - before.cpu;
        Ok((used.as_secs_f64() / start.elapsed().as_secs_f64(), self.writes.count() - writes))
    }

    /// Edits the fleet-wide filter. Returns the agents' delays and the number of status writes.
    async fn edit(&mut self) -> anyhow::Result<(Curve, usize)> {
        let (writes, start) = (self.writes.count(), Instant::now());
        self.policies.edit()?;
        self.edited += 1;
        let edited = self.edited;
        let curve = self.fleet.until(start, |_, seen| seen.generation(ALL) == edited).await?;
        sleep(SETTLE_TIME).await;
        Ok((curve, self.writes.count() - writes))
    }

    async fn full(&mut self, options: &Options) -> anyhow::Result<Full> {
        self.policies.of_classes(options.policies.div_ceil(options.classes))?;
        let filter = format!("class-0-{}", options.policies.div_ceil(options.classes) - 1);
        let (begun, classes) = (Instant::now(), options.classes);
        let has = |index: usize, seen: &Seen| !index.is_multiple_of(classes) || seen.generation(&filter) == 1;
        self.fleet.until(begun, has).await?;
        self.writes.quiet(QUIET_PERIOD, STATUS_TIMEOUT).await?;
        let many = self.operator.usage()?;
        let (edit, _) = self.edit().await?;
        let (set, set_bytes, set_cpu) = self.one_prefix_more(options.set_prefixes).await?;
        let with_set = self.operator.usage()?;
        Ok(Full {
            policies: options.policies,
            rss_mib: many.rss_mib,
            peak_mib: many.peak_mib,
            edit,
            set_prefixes: options.set_prefixes,
            set,
            set_bytes,
            set_cpu,
            set_rss_mib: with_set.rss_mib,
        })
    }

    /// Returns the agents' delays, the most bytes that any agent received, and the operator's CPU seconds.
    async fn one_prefix_more(&mut self, prefixes: usize) -> anyhow::Result<(Curve, u64, f64)> {
        let key = sluice_proto::set_key(SET);
        self.fleet.common.stock(true);
        self.policies.use_set(prefixes)?;
        self.fleet.until(Instant::now(), |_, seen| seen.node.applied.resources.contains_key(&key)).await?;
        self.fleet.common.stock(false);
        sleep(SETTLE_TIME).await;
        let before = self.fleet.held(&key);
        let received = self.fleet.received();
        let extended = self.policies.extended_set(prefixes)?;
        let (used, start) = (self.operator.usage()?.cpu, Instant::now());
        extended.put()?;
        let curve = self
            .fleet
            .until(start, |index, seen| seen.node.applied.resources.get(&key) != before[index].as_ref())
            .await?;
        Ok((curve, self.most_since(&received), (self.operator.usage()?.cpu - used).as_secs_f64()))
    }

    /// Returns the most bytes that any agent has received since the snapshot `received`.
    fn most_since(&self, received: &[u64]) -> u64 {
        let since = self.fleet.received().into_iter().zip(received).map(|(now, before)| now - before);
        since.max().unwrap_or_default()
    }
}
