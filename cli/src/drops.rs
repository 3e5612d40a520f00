//! `kubectl sluice drops`: streams samples of the packets that rules drop, or would drop in Audit mode.

mod coverage;
mod file;
mod flow;
mod line;
pub mod packet;
pub mod summary;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use sluice_proto::v1::{Drop, DropBatch, WatchDropsRequest};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Streaming};

use crate::args::{Connection, Drops, DropsOutput};
use crate::connect::{Operator, Outage, answer, connect, refusal};
use crate::counters::check_name;
use crate::output::{print_json_line, print_line, time_span};
use crate::pcap::Writer;
use coverage::Coverage;
use file::File;
use summary::Summary;

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// The interval at which the command looks for disconnected agents.
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The limit for the checks at the end, which must not delay Ctrl-C.
const LAST_CHECKS_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn run(connection: &Connection, args: &Drops) -> anyhow::Result<ExitCode> {
    let is_piped = match &args.write {
        Some(path) => Writer::is_standard_output(path)?,
        None => false,
    };
    ensure!(!(is_piped && args.summary), "--summary needs standard output: give --write a file name");
    let mut operator = connect(connection).await?;
    if let Some(wanted) = &args.policy {
        check_name(&mut operator, wanted).await?;
    }

    let batches = answer(operator.watch_drops(request(args)).await)?;
    let mut coverage = Coverage::start(&mut operator, args).await?;
    let file = args.write.as_deref().map(File::create).transpose()?;
    let summary = args.summary.then(Summary::default);
    if args.summary {
        let period = if args.follow {
            "until".to_owned()
        } else {
            format!("for {}, or until", time_span(args.time.as_secs() as i64))
        };
        eprintln!("watching {period} you press Ctrl-C");
    }

    let mut watch = Watch {
        args,
        file,
        summary,
        is_piped,
        shown_packets: 0,
        has_lost_samples: false,
        suppressed: BTreeMap::new(),
    };

    let (reconnected, current_operator) = watch::channel(operator);
    let check_nodes = async {
        loop {
            sleep(NODE_CHECK_INTERVAL).await;
            let mut operator = current_operator.borrow().clone();
            coverage.report_silent_nodes(&mut operator).await;
        }
    };

    let ended = tokio::select! {
        _ = tokio::signal::ctrl_c() => Ok(()),
        () = sleep(args.time), if !args.follow => Ok(()),
        ended = watch.follow(connection, &reconnected, batches) => ended,
        never = check_nodes => never,
    };

    // The packets so far stay valid after an error.
    let is_empty = watch.shown_packets == 0;
    let has_lost_samples = watch.has_lost_samples;
    watch.finish()?;
    ended?;
    let mut operator = current_operator.borrow().clone();
    let last_checks = async {
        coverage.report_silent_nodes(&mut operator).await;
        if is_empty && args.output == DropsOutput::Text {
            eprintln!("{}", coverage.without_samples(&mut operator, has_lost_samples).await);
        }
    };
    let _ = timeout(LAST_CHECKS_TIMEOUT, last_checks).await;
    Ok(ExitCode::SUCCESS)
}

fn request(args: &Drops) -> WatchDropsRequest {
    let policy = args.policy.as_ref().map_or_default(|wanted| wanted.name.clone());
    // The operator selects one node or all. `Watch::show_batch` selects several.
    let node = if let [only] = &args.nodes[..] { only.clone() } else { String::new() };
    WatchDropsRequest {
        policy,
        rule: args.rule.clone().unwrap_or_default(),
        node,
        traffic: false,
        audited: true,
    }
}

/// Retries until the operator opens a new stream or denies permission. Drops in the meantime are not shown.
async fn reopen_stream(
    connection: &Connection,
    reconnected: &watch::Sender<Operator>,
    args: &Drops,
    ended: &anyhow::Error,
) -> anyhow::Result<Streaming<DropBatch>> {
    let mut outage = Outage::default();
    outage.report(ended);
    loop {
        sleep(RECONNECT_DELAY).await;
        let dialled = async {
            let mut operator = connect(connection).await?;
            reconnected.send_replace(operator.clone());
            anyhow::Ok(operator.watch_drops(request(args)).await)
        };
        match dialled.await {
            Ok(Ok(batches)) => return Ok(batches.into_inner()),
            Ok(Err(status)) if status.code() == Code::PermissionDenied => return Err(refusal(&status)),
            Ok(Err(status)) => outage.report(&refusal(&status)),
            Err(error) => outage.report(&error),
        }
    }
}

struct Watch<'a> {
    args: &'a Drops,
    file: Option<File>,
    /// With `--summary`, it takes the packets instead of standard output.
    summary: Option<Summary>,
    /// The file is standard output, which therefore gets no lines.
    is_piped: bool,
    shown_packets: u64,
    /// A node or an interrupted stream has lost samples.
    has_lost_samples: bool,
    /// The number of dropped packets that were not sampled, by node.
    suppressed: BTreeMap<String, u64>,
}

impl Watch<'_> {
    /// Shows drops until `--count` is reached. With `--follow`, reconnects when the stream ends.
    async fn follow(
        &mut self,
        connection: &Connection,
        reconnected: &watch::Sender<Operator>,
        mut batches: Streaming<DropBatch>,
    ) -> anyhow::Result<()> {
        loop {
            let ended = match batches.message().await {
                Ok(Some(batch)) => {
                    let has_reached_count = self.show_batch(&batch)?;
                    if has_reached_count {
                        return Ok(());
                    }
                    continue;
                }
                Ok(None) => anyhow!("the operator closed the stream"),
                // Reconnecting cannot help a user who has lost permission.
                Err(status) if status.code() == Code::PermissionDenied => return Err(refusal(&status)),
                Err(status) => refusal(&status),
            };
            if !self.args.follow {
                return Err(ended);
            }
            batches = reopen_stream(connection, reconnected, self.args, &ended).await?;
            self.has_lost_samples = true;
        }
    }

    /// Shows the batch's selected drops. Returns true once `--count` is reached.
    fn show_batch(&mut self, batch: &DropBatch) -> anyhow::Result<bool> {
        let args = self.args;
        // A batch without a node reports samples that the operator itself has lost.
        let is_from_operator = batch.node.is_empty();
        if !is_from_operator && !args.selects_node(&batch.node) {
            return Ok(false);
        }
        let is_wanted = |drop: &&Drop| {
            let is_audited = drop.sample.as_ref().is_some_and(|sample| sample.audited);
            args.selects_policy(&drop.kind, &drop.namespace, &drop.policy) && args.selects_mode(is_audited)
        };

        for drop in batch.drops.iter().filter(is_wanted) {
            self.show(batch, drop)?;
            self.shown_packets += 1;
            if self.args.count.is_some_and(|count| self.shown_packets >= count.get()) {
                return Ok(true);
            }
        }

        if batch.lost > 0 {
            self.has_lost_samples = true;
            self.report_lost(&batch.node, batch.lost)?;
        }
        if batch.suppressed > 0 {
            *self.suppressed.entry(batch.node.clone()).or_default() += batch.suppressed;
        }
        if let Some(file) = &mut self.file {
            file.flush()?;
        }
        Ok(false)
    }

    fn show(&mut self, batch: &DropBatch, drop: &Drop) -> anyhow::Result<()> {
        let node = &batch.node;
        let sample = drop.sample.as_ref().context("the operator sent a drop without its packet")?;
        if let Some(summary) = &mut self.summary {
            summary.add(drop, sample);
        }
        if self.prints_lines() {
            match self.args.output {
                DropsOutput::Text => print_line(line::text(node, drop, sample))?,
                DropsOutput::Json => print_json_line(&line::structured(batch, drop, sample))?,
            }
        }
        match &mut self.file {
            Some(file) => file.write(node, drop, sample),
            None => Ok(()),
        }
    }

    fn report_lost(&self, node: &str, lost: u64) -> anyhow::Result<()> {
        if !self.prints_lines() {
            eprintln!("{node}: {lost} samples lost");
            return Ok(());
        }
        match self.args.output {
            DropsOutput::Text => print_line(format_args!("{node}: {lost} samples lost"))?,
            DropsOutput::Json => print_json_line(&serde_json::json!({"node": node, "lost": lost}))?,
        }
        Ok(())
    }

    /// Whether standard output gets a line for each packet.
    fn prints_lines(&self) -> bool {
        !self.is_piped && !self.args.summary
    }

    fn finish(self) -> anyhow::Result<()> {
        if let Some(file) = self.file {
            file.finish()?;
        }
        if let Some(summary) = self.summary {
            // Its estimates include the packets that were not sampled.
            return summary.print(self.args.output);
        }
        for (node, packets) in &self.suppressed {
            eprintln!(
                "{node}: {packets} more packets were not sampled (limit: 20 samples per second per rule and source)"
            );
        }
        Ok(())
    }
}
