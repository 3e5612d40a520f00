//! Posts the transitions of mitigations and the outcomes of attacks to the fleet's webhooks. A slow or failing webhook delays nothing but its own messages.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use sluice_feed::{FetchError, Fetcher, Targets};
use sluice_flood::mitigation::Mitigation;
use sluice_plan::{Webhook, WebhookFormat};
use sluice_status::record_status;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::counters::ProtectionCounters;
use crate::webhook_url::webhook_url;

/// The number of messages that can wait for each webhook.
const QUEUE_LENGTH: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pauses before the second and third attempts.
const RETRIES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
/// The number of prefixes, countries and autonomous systems that a chat message names.
const SOURCES_IN_CHAT: usize = 3;

type Message = (News, Arc<Targets>);

#[derive(Clone)]
pub enum News {
    /// The record has started, changed its phase or ended.
    Transition(Arc<Mitigation>),
    /// The record's attack has a new measured outcome.
    Outcome(Arc<Mitigation>),
}

impl News {
    fn record(&self) -> &Mitigation {
        let (News::Transition(record) | News::Outcome(record)) = self;
        record
    }

    pub fn text(&self) -> String {
        match (self, &self.record().attack) {
            (News::Outcome(_), Some(attack)) => attack.summary(),
            _ => self.record().summary(),
        }
    }

    fn event(&self) -> &'static str {
        let News::Transition(record) = self else { return "changed" };
        let is_first_revision = record.revision == 1;
        match record.ended {
            Some(_) => "ended",
            // Receivers that page someone on `started` must not do that for a crowd.
            None if record.is_in_doubt() => "surge",
            None if is_first_revision && record.kind.load_failure().is_none() && !record.is_overridden => {
                "started"
            }
            None => "changed",
        }
    }
}

pub struct Webhooks {
    queues: Vec<(Webhook, mpsc::Sender<Message>)>,
    tasks: JoinSet<()>,
    counters: Arc<ProtectionCounters>,
}

impl Webhooks {
    pub fn new(counters: Arc<ProtectionCounters>) -> Webhooks {
        Webhooks { queues: Vec::new(), tasks: JoinSet::new(), counters }
    }

    /// Queues one message for each of `webhooks`. `targets` are the addresses that they may have.
    pub fn announce(&mut self, webhooks: &[Webhook], news: News, targets: Arc<Targets>) {
        // The set keeps the tasks that have ended until they are joined.
        while self.tasks.try_join_next().is_some() {}
        if !self.queues.iter().map(|(webhook, _)| webhook).eq(webhooks) {
            // The previous tasks end when they have emptied their queues.
            self.queues.clear();
            for (index, webhook) in webhooks.iter().enumerate() {
                let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
                self.tasks.spawn(deliver(index, webhook.clone(), receiver, self.counters.clone()));
                self.queues.push((webhook.clone(), sender));
            }
        }

        for (_, queue) in &self.queues {
            if queue.try_send((news.clone(), targets.clone())).is_err() {
                self.counters.webhooks_failed.add(1);
            }
        }
    }
}

/// Posts the queued messages to one webhook. Logs name the webhook by its position, because its URL is often a secret.
async fn deliver(
    index: usize,
    webhook: Webhook,
    mut queue: mpsc::Receiver<Message>,
    counters: Arc<ProtectionCounters>,
) {
    let fetcher = Fetcher::default();
    while let Some((news, targets)) = queue.recv().await {
        let result = post(&fetcher, &webhook, &news, &targets).await;
        counters.webhook_errors.record(&webhook, &result);
        match result {
            Ok(()) => counters.webhooks_sent.add(1),
            Err(error) => {
                counters.webhooks_failed.add(1);
                tracing::warn!(
                    mitigation = news.record().name,
                    "notifications.webhooks[{index}] was not notified: {error}"
                );
            }
        }
    }
}

async fn post(fetcher: &Fetcher, webhook: &Webhook, news: &News, targets: &Targets) -> Result<(), String> {
    let url = webhook_url(webhook.url.as_deref(), webhook.url_from_env.as_deref())?;
    let body = body(webhook.format, news).to_string();
    let mut pauses = RETRIES.into_iter();
    loop {
        let Err(error) = fetcher.post_json(&url, body.clone().into(), TIMEOUT, targets).await else {
            return Ok(());
        };
        match (error, pauses.next()) {
            (FetchError::Url(_), _) => return Err("its URL is not valid".to_owned()),
            (FetchError::Forbidden { address, kind, .. }, _) => {
                return Err(format!(
                    "{address} is {kind}: to allow it, list it in feedTargets of the fleet configuration"
                ));
            }
            (FetchError::Timeout(_), None) => return Err(format!("it did not answer within {TIMEOUT:?}")),
            (error, None) => return Err(error.to_string()),
            (_, Some(pause)) => sleep(pause).await,
        }
    }
}

fn body(format: WebhookFormat, news: &News) -> Value {
    let record = news.record();
    match format {
        WebhookFormat::Json => {
            json!({"event": news.event(), "name": record.name, "text": news.text(), "status": record_status(record)})
        }
        WebhookFormat::Slack => {
            let mut text = format!("Sluice, protection {}: {}", record.protection, news.text());
            if let Some(sources) = record_status(record).sources
                && matches!(news, News::Transition(_))
            {
                for (label, line) in sources.lines(SOURCES_IN_CHAT) {
                    text += &format!("\n{label}: {line}");
                }
            }
            // Slack reads these three characters as markup.
            json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")})
        }
    }
}
