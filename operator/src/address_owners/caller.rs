//! Tells a webhook where one address belongs. It makes one call at a time, so that a slow receiver sees the choices in their order.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde_json::json;
use sluice_feed::{Fetcher, Targets};
use sluice_plan::{AddressWebhook, Epoch, FeedTarget};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use url::{Host, Url};

use crate::webhook_url::webhook_url;

/// A receiver answers only after the provider has moved the address.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failure doubles between these limits.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LAST_RETRY: Duration = Duration::from_secs(8);
/// A confirmed call is repeated at this interval, which undoes a move by anyone else.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone)]
pub struct Request {
    pub webhook: AddressWebhook,
    pub node: String,
    pub provider_id: Option<String>,
    /// An epoch in which `node` was the committed choice.
    pub epoch: Epoch,
}

pub struct Outcome {
    pub address: IpAddr,
    pub node: String,
    pub result: Result<(), String>,
}

/// Calls the webhook until it is dropped.
pub struct Caller {
    request: watch::Sender<Request>,
    _task: AbortOnDropHandle<()>,
}

impl Caller {
    pub fn start(address: IpAddr, request: Request, outcomes: mpsc::Sender<Outcome>) -> Caller {
        let (request, requests) = watch::channel(request);
        Caller { request, _task: AbortOnDropHandle::new(tokio::spawn(repeat(address, requests, outcomes))) }
    }

    pub fn with_request(self, request: Request) -> Caller {
        self.request.send_replace(request);
        self
    }
}

async fn repeat(address: IpAddr, mut requests: watch::Receiver<Request>, outcomes: mpsc::Sender<Outcome>) {
    let fetcher = Fetcher::default();
    let mut retry = FIRST_RETRY;
    loop {
        let request = requests.borrow_and_update().clone();
        let result = call(&fetcher, address, &request).await;
        let pause = if result.is_ok() { REPEAT_INTERVAL } else { retry };
        retry = if result.is_ok() { FIRST_RETRY } else { LAST_RETRY.min(retry * 2) };
        if outcomes.send(Outcome { address, node: request.node.clone(), result }).await.is_err() {
            return;
        }
        // A new leader's first call tells the receiver its epoch. Later epochs alone are no news.
        let is_news = |next: &Request| next.node != request.node || next.webhook != request.webhook;
        _ = timeout(pause, requests.wait_for(is_news)).await;
    }
}

async fn call(fetcher: &Fetcher, address: IpAddr, request: &Request) -> Result<(), String> {
    let Request { webhook, node, provider_id, epoch } = request;
    let url = webhook_url(webhook.url.as_deref(), webhook.url_from_env.as_deref())?;
    let body = json!({
        "address": address,
        "node": node,
        "providerID": provider_id,
        "epoch": [epoch.incarnation, epoch.term, epoch.index],
    });
    let posted = fetcher.post_json(&url, body.to_string().into(), TIMEOUT, &only_host_of(&url)).await;
    posted.map_err(|error| error.to_string())
}

/// The receiver usually runs in the cluster. The administrator has written its URL, so it needs no entry in `feedTargets`.
fn only_host_of(url: &Url) -> Targets {
    let with_address =
        |address: IpAddr| FeedTarget { prefix: IpNet::from(address).to_string(), ..FeedTarget::default() };
    let target = url.host().map(|host| match host {
        Host::Domain(name) => FeedTarget { host: Some(name.to_owned()), ..FeedTarget::default() },
        Host::Ipv4(address) => with_address(address.into()),
        Host::Ipv6(address) => with_address(address.into()),
    });
    Targets { allowed: Vec::from_iter(target), ..Targets::default() }
}
