//! Proves that the network carries a client's exchange: a SYN through the tunnel, and a reply from the VIP outside it.

use std::net::SocketAddr;
use std::time::Duration;

use sluice_balance::checks::{Cause, Failure};
use sluice_tunnel::{Ports, Sessions, Tunnel};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::attempt::Outcome;
use crate::tunnel::{self, Answer, Question};

/// A proof is repeated after this time, because firewalls change.
const PROOF_LIFETIME: Duration = Duration::from_secs(10);

/// The tunnel and the time of the last successful exchange of one check.
#[derive(Default)]
pub(crate) struct Proof(Option<(Tunnel, Instant)>);

impl Proof {
    fn is_fresh(&self) -> bool {
        self.0.is_some_and(|(_, proven_at)| proven_at.elapsed() < PROOF_LIFETIME)
    }
}

/// Asks backends one question at a time.
pub(crate) struct Asker<'a> {
    pub sessions: &'a Sessions,
    pub ports: &'a mut Ports,
    /// For each question.
    pub timeout: Duration,
}

impl Asker<'_> {
    /// Returns `None` after the timeout.
    pub async fn ask(&mut self, way: Tunnel, question: Question) -> Outcome<Option<Answer>> {
        let failed = |error| format!("cannot send through {way}: {error}");
        let mut session = self.sessions.open(way, self.ports).await.map_err(failed)?;
        match timeout(self.timeout, tunnel::ask(&mut session, question)).await {
            Ok(answer) => answer.map(Some).map_err(failed),
            Err(_elapsed) => Ok(None),
        }
    }

    /// Renews the proof of a node that has just answered a ping, unless it is still fresh.
    ///
    /// All Services share it. The VIP of the last proof also counts, so that a new VIP cannot take the tunnel from the others.
    pub async fn prove_after_pong(&mut self, way: Tunnel, proof: &mut Proof) -> Result<(), Failure> {
        if proof.is_fresh() {
            return Ok(());
        }

        let mut candidates = vec![way];
        if let Some((Tunnel { local, vip, .. }, _)) = proof.0 {
            let earlier = Tunnel { local, vip, ..way };
            if earlier != way {
                candidates.push(earlier);
            }
        }
        for candidate in candidates {
            if self.gets_reply(candidate).await? {
                proof.0 = Some((candidate, Instant::now()));
                return Ok(());
            }
        }
        Err(replies_dropped(&way))
    }

    /// Renews the proof of any backend on all of its VIPs, unless it is still fresh.
    pub async fn prove(
        &mut self,
        ways: &[Tunnel],
        has_tcp: bool,
        proof: &mut Proof,
        sockets: &Semaphore,
    ) -> Result<(), Failure> {
        if proof.is_fresh() {
            return Ok(());
        }
        for &way in ways {
            if has_tcp {
                self.exchange(way, sockets).await?;
            } else if self.ask(way, Question::Ping).await?.is_none() {
                return Err(no_answer(&way).into());
            }
        }
        proof.0 = ways.first().map(|way| (*way, Instant::now()));
        Ok(())
    }

    /// Asks for a reply from the VIP, and finds the cause of a failure.
    async fn exchange(&mut self, way: Tunnel, sockets: &Semaphore) -> Result<(), Failure> {
        if self.gets_reply(way).await? {
            return Ok(());
        }

        let backend_address = SocketAddr::new(way.backend, way.vip.port());
        let limit = self.timeout;
        let connect = async {
            let _permit = sockets.acquire().await;
            matches!(timeout(limit, TcpStream::connect(backend_address)).await, Ok(Ok(_)))
        };
        let (answer, is_up) = tokio::join!(self.ask(way, Question::Ping), connect);
        match answer? {
            // The tunnel may have come up between the two questions.
            Some(_) if self.gets_reply(way).await? => Ok(()),
            Some(_) => Err(replies_dropped(&way)),
            None if is_up => Err(exchange_lost(&no_answer(&way))),
            None => Err(no_answer(&way).into()),
        }
    }

    /// Whether the backend replies from the VIP. A pong counts too, because a backend sends one if it does not know the source as a balancer.
    async fn gets_reply(&mut self, way: Tunnel) -> Outcome<bool> {
        Ok(self.ask(way, Question::VipReply).await?.is_some())
    }
}

fn exchange_lost(symptom: &str) -> Failure {
    Failure { cause: Cause::ExchangeLost, message: format!("the backend is up, but {symptom}") }
}

pub(crate) fn replies_dropped(way: &Tunnel) -> Failure {
    exchange_lost(&format!(
        "its replies from the VIP {} are lost, although {way} works: turn off the stateful security group, firewall \
         or source address check between the nodes",
        way.vip.ip()
    ))
}

pub(crate) fn no_answer(way: &Tunnel) -> String {
    format!(
        "a test packet for {} through {way} gets no reply: the backend needs an agent or a tunnel device, and firewalls must pass the \
         tunnel and the untracked replies from the VIP",
        way.vip.ip()
    )
}
