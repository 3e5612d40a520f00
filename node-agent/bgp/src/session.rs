//! One BGP session, from the handshake to its last message.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rustbgpd_wire::Message;
use sluice_plan::FlowRule;
use tokio::time::{Instant, sleep_until, timeout};

use crate::announcements::Announcements;
use crate::channels::{Assignment, Reporter};
use crate::connection::{Connection, Event};
use crate::failure::Failure;
use crate::wire::Cease;
use crate::wire::open::{self, Negotiated};
use crate::{PeerConfig, socket};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Route refresh requests within this time are answered together, which bounds the work that a peer can cause.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The time in which the router must acknowledge a message after BFD has failed. It allows for two retransmissions.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A test of whether the connection still works in both directions.
#[derive(Clone, Copy)]
struct Probe {
    deadline: Instant,
    acknowledged_before: Option<u64>,
}

pub struct Session {
    connection: Connection,
    hold_time: Duration,
    announcements: Announcements,
    last_received: Instant,
    last_keepalive: Instant,
    next_refresh: Instant,
    probe: Option<Probe>,
}

impl Session {
    pub async fn establish(
        config: &PeerConfig,
        is_restart: bool,
        withheld: BTreeSet<FlowRule>,
    ) -> Result<Self, Failure> {
        let stream = socket::connect(config).await?;
        let local_address = stream.local_addr().map_err(Failure::Connect)?.ip();
        let mut connection = Connection::new(stream);
        let handshake = handshake(&mut connection, config, local_address, is_restart);
        match timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or(Err(Failure::HandshakeTimeout)) {
            Ok(negotiated) => {
                let now = Instant::now();
                Ok(Self {
                    connection,
                    hold_time: negotiated.hold_time,
                    announcements: Announcements::new(local_address, negotiated, withheld),
                    last_received: now,
                    last_keepalive: now,
                    next_refresh: now,
                    probe: None,
                })
            }
            Err(Failure::Closed) => Err(Failure::Rejected),
            Err(failure) => {
                connection.close(failure.notification()).await;
                Err(failure)
            }
        }
    }

    /// Announces the assigned routes and keeps the session alive until it fails. Cancel safe.
    ///
    /// Messages are queued only when the queue is empty, so a peer that does not read costs one copy of the routes.
    pub async fn announce(&mut self, assignment: &Assignment, reporter: &Reporter) -> Result<!, Failure> {
        let hold_time = self.hold_time;
        let keepalive_interval = hold_time / 3;
        let has_timers = !hold_time.is_zero();
        let mut is_outdated = true;
        loop {
            if is_outdated && self.connection.is_flushed() {
                self.queue_changes(assignment, reporter);
                is_outdated = false;
            }
            let can_send = self.connection.is_flushed();
            let needs_refresh = self.announcements.needs_refresh();
            let probe_deadline = self.probe.map(|probe| probe.deadline);
            tokio::select! {
                // The hold timer comes last, so that messages that arrived while this process was stalled count.
                biased;
                () = sleep_until(self.last_keepalive + keepalive_interval), if has_timers && can_send => {
                    self.connection.queue(&Message::Keepalive);
                    self.last_keepalive = Instant::now();
                }
                () = sleep_until(self.next_refresh), if needs_refresh && can_send => {
                    self.next_refresh = Instant::now() + MIN_REFRESH_INTERVAL;
                    is_outdated = true;
                }
                event = self.connection.next_event() => if let Event::Received(message) = event? {
                    self.handle(message)?;
                },
                () = sleep_until(probe_deadline.unwrap_or_else(Instant::now)), if probe_deadline.is_some() => self.end_probe()?,
                () = sleep_until(self.last_received + hold_time), if has_timers => return Err(Failure::HoldTimer),
            }
        }
    }

    /// Makes the session fail unless the router acknowledges a KEEPALIVE in time.
    ///
    /// BFD also fails when a router merely turns it off, and the routes must then stay. On a broken link, the router ends the session
    /// itself. Closing the connection first would look like a graceful restart, and the router would keep the routes.
    pub fn start_probe(&mut self) {
        if self.probe.is_none() {
            let acknowledged_before = self.connection.acknowledged_bytes();
            self.probe = Some(Probe { deadline: Instant::now() + PROBE_TIMEOUT, acknowledged_before });
            self.connection.queue(&Message::Keepalive);
        }
    }

    fn end_probe(&mut self) -> Result<(), Failure> {
        let before = self.probe.take().and_then(|probe| probe.acknowledged_before);
        if self.connection.acknowledged_bytes() > before { Ok(()) } else { Err(Failure::BfdDown) }
    }

    fn handle(&mut self, message: Message) -> Result<(), Failure> {
        self.last_received = Instant::now();
        match message {
            Message::Keepalive | Message::Update(_) => {}
            Message::RouteRefresh(request) => self.announcements.request_refresh(&request),
            other => return Err(Failure::from_message(other)),
        }
        Ok(())
    }

    fn queue_changes(&mut self, assignment: &Assignment, reporter: &Reporter) {
        for update in self.announcements.update(assignment) {
            self.connection.queue(&Message::Update(update));
        }
        reporter.update(|status| {
            status.is_established = true;
            status.failure = None;
            self.announcements.report(&assignment.peer, status);
        });
    }

    /// Withdraws all routes and ends the session.
    pub async fn cease(mut self, reason: Cease) {
        for update in self.announcements.withdraw_all() {
            self.connection.queue(&Message::Update(update));
        }
        self.connection.close(Some(reason.notification())).await;
    }

    /// Returns the rules that the session after this failure must not send.
    pub fn rules_to_withhold(&self, failure: &Failure) -> BTreeSet<FlowRule> {
        if failure.is_caused_by_routes() {
            self.announcements.sent_and_withheld_rules()
        } else {
            BTreeSet::new()
        }
    }

    pub async fn fail(self, failure: &Failure) {
        self.connection.close(failure.notification()).await;
    }
}

async fn handshake(
    connection: &mut Connection,
    config: &PeerConfig,
    local_address: IpAddr,
    is_restart: bool,
) -> Result<Negotiated, Failure> {
    let ours = open::offer(config, local_address, is_restart);
    connection.queue(&Message::Open(ours.clone()));
    let negotiated = match connection.receive().await? {
        Message::Open(theirs) => open::negotiate(config, &ours, &theirs)?,
        other => return Err(Failure::from_message(other)),
    };
    connection.queue(&Message::Keepalive);
    match connection.receive().await? {
        Message::Keepalive => Ok(negotiated),
        other => Err(Failure::from_message(other)),
    }
}
