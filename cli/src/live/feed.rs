//! Queries the operator at an interval, follows its drop samples, and reconnects after an outage.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use ipnet::IpNet;
use sluice_proto::v1::{AddressReport, DropBatch, ListRequest, LookUpAddressesRequest, WatchDropsRequest};
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};
use tonic::{Code, Response, Status, Streaming};

use super::model::{Answers, Failure, Model};
use super::view::{Cause, View};
use crate::args::Connection;
use crate::connect::{Operator, connect, refusal};

/// The time limit for a round of queries, including a new connection.
const ROUND_TIMEOUT: Duration = Duration::from_secs(15);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Feed<'a> {
    connection: &'a Connection,
    wants_sources: bool,
    ticks: Interval,
    operator: Option<Operator>,
    drops: Option<Streaming<DropBatch>>,
    model: Model,
}

impl<'a> Feed<'a> {
    /// Connects and runs the first round of queries.
    ///
    /// # Errors
    /// The operator is unreachable, or refuses every query.
    pub async fn start(
        connection: &'a Connection,
        interval: Duration,
        wants_sources: bool,
    ) -> anyhow::Result<Feed<'a>> {
        // No timeout applies here, because a credential plugin may wait for the user to log in.
        let operator = Some(connect(connection).await?);
        let mut ticks = interval_at(Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut feed =
            Feed { connection, wants_sources, ticks, operator, drops: None, model: Model::default() };
        let answers = feed.query_in_time().await?;
        if let Some(failure) = answers.total_failure() {
            bail!("{}", failure.message);
        }
        feed.model.update(now_ms(), answers);
        // A caller without permission starts with empty charts.
        if let Some(operator) = &mut feed.operator
            && let Ok(Ok(history)) =
                timeout(ROUND_TIMEOUT, operator.list_traffic_history(ListRequest::default())).await
        {
            feed.model.set_history(now_ms(), &history.into_inner().points);
        }
        feed.ticks.reset();
        Ok(feed)
    }

    pub fn view(&self) -> View {
        self.model.view()
    }

    /// Collects drop samples until the interval ends, and returns the view after the next round of queries.
    pub async fn next(&mut self) -> View {
        while let Some(drops) = &mut self.drops {
            tokio::select! {
                _ = self.ticks.tick() => return self.refresh().await,
                batch = drops.message() => match batch {
                    Ok(Some(batch)) => self.model.add_drops(now_ms(), batch),
                    // The next round opens another stream, or reports why it cannot.
                    Ok(None) | Err(_) => self.drops = None,
                },
            }
        }
        self.ticks.tick().await;
        self.refresh().await
    }

    pub async fn publish(mut self, views: watch::Sender<View>) -> ! {
        loop {
            views.send_replace(self.next().await);
        }
    }

    async fn refresh(&mut self) -> View {
        match self.query_in_time().await {
            Ok(answers) => {
                self.model.update(now_ms(), answers);
                self.look_up_blocks().await;
            }
            Err(error) => {
                // A new connection also reads the kubeconfig again, which replaces an expired token.
                self.operator = None;
                self.drops = None;
                self.model.lose_operator(now_ms(), format!("{error:#}"));
            }
        }
        self.view()
    }

    /// Asks why the dropped sources are blocked. The view does without the reasons if that fails.
    async fn look_up_blocks(&mut self) {
        let addresses = self.model.blocked_without_reason();
        let Some(operator) = self.operator.as_mut().filter(|_| !addresses.is_empty()) else { return };
        let host_prefix = |address: &String| Some(IpNet::from(address.parse::<IpAddr>().ok()?).to_string());
        let Some(prefixes) = addresses.iter().map(host_prefix).collect() else { return };
        let request = operator.look_up_addresses(LookUpAddressesRequest { prefixes, all_rules: false });
        let reports = match timeout(LOOKUP_TIMEOUT, request).await {
            Ok(Ok(response)) => response.into_inner().addresses,
            Ok(Err(_)) | Err(_) => vec![AddressReport::default(); addresses.len()],
        };
        for (address, report) in addresses.into_iter().zip(reports) {
            self.model.add_address_report(address, report);
        }
    }

    async fn query_in_time(&mut self) -> anyhow::Result<Answers> {
        let timeout_error = |_| anyhow!("the operator did not answer within {ROUND_TIMEOUT:?}");
        timeout(ROUND_TIMEOUT, self.query()).await.map_err(timeout_error)?
    }

    async fn query(&mut self) -> anyhow::Result<Answers> {
        let operator = match &self.operator {
            Some(operator) => operator.clone(),
            None => self.operator.insert(connect(self.connection).await?).clone(),
        };
        let all = ListRequest::default;
        let (policies, nodes, counters, mitigations, drops) = tokio::join!(
            async { classify(operator.clone().list_policies(all()).await) },
            async { classify(operator.clone().list_nodes(all()).await) },
            async { classify(operator.clone().list_counters(all()).await) },
            async { classify(operator.clone().list_mitigations(all()).await) },
            self.watch_drops(operator.clone()),
        );
        let answers = Answers { policies, nodes, counters, mitigations, drops };
        match answers.total_failure() {
            // Only this cause means an outage. An operator that denies the queries, or does not know them, is still reachable.
            Some(failure) if failure.cause == Cause::Failed => bail!("{}", failure.message),
            _ => Ok(answers),
        }
    }

    /// Opens the stream of samples, unless it is already open.
    async fn watch_drops(&mut self, mut operator: Operator) -> Result<(), Failure> {
        if !self.wants_sources {
            return Err(Failure { cause: Cause::Disabled, message: "--no-sources is set".to_owned() });
        }
        if self.drops.is_none() {
            let request = WatchDropsRequest { traffic: true, audited: true, ..WatchDropsRequest::default() };
            self.drops = Some(classify(operator.watch_drops(request).await)?);
        }
        Ok(())
    }
}

/// Returns the response's message, or the cause of its failure.
fn classify<T>(result: Result<Response<T>, Status>) -> Result<T, Failure> {
    result.map(Response::into_inner).map_err(|status| {
        let (cause, message) = match status.code() {
            Code::PermissionDenied => (Cause::Denied, status.message().to_owned()),
            _ => (Cause::Failed, refusal(&status).to_string()),
        };
        Failure { cause, message }
    })
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denials_and_old_operators_are_not_outages() {
        let cause = |status| classify::<()>(Err(status)).unwrap_err().cause;
        assert_eq!(cause(Status::permission_denied("tom may not list")), Cause::Denied);
        assert_eq!(cause(Status::unauthenticated("the token has expired")), Cause::Failed);
        assert_eq!(cause(Status::unavailable("no leader")), Cause::Failed);
    }
}
