//! Runs one attempt of a check on its route.

use std::sync::Arc;

use sluice_balance::checks::{Failure, Pong};
use sluice_tunnel::{Ports, Session, Sessions, Tunnel};
use tokio::sync::Semaphore;

use crate::attempt::{Deadline, Outcome};
use crate::exchange::{Asker, Proof};
use crate::{Check, Route, direct, tunnel};

/// Further checks wait for a kernel socket. The limit is half of the usual limit of 1,024 open files.
const MAX_SOCKETS: usize = 512;

/// The resources that all checks share.
#[derive(Clone)]
pub(crate) struct Prober {
    sessions: Option<Sessions>,
    sockets: Arc<Semaphore>,
}

impl Prober {
    pub fn new(sessions: Option<Sessions>) -> Prober {
        Prober { sessions, sockets: Arc::new(Semaphore::new(MAX_SOCKETS)) }
    }

    /// Returns `None` if the check cannot run. The timeout starts when a socket or a session is available. Only a ping
    /// returns a pong with contents.
    pub async fn probe(
        &self,
        check: &Check,
        ports: &mut Ports,
        proof: &mut Proof,
    ) -> Option<Result<Pong, Failure>> {
        if check.route == Route::Unknown {
            return None;
        }
        // The box frees the large state of TLS and HTTP between attempts.
        Some(Box::pin(self.attempt(check, ports, proof)).await)
    }

    async fn attempt(&self, check: &Check, ports: &mut Ports, proof: &mut Proof) -> Result<Pong, Failure> {
        let deadline = || Deadline::after(check.timeout);
        let outcome = match &check.route {
            Route::Unknown | Route::Pass => Ok(()),
            Route::Fail(reason) => Err(reason.clone().into()),
            Route::Direct(address) => {
                let _permit = self.sockets.acquire().await;
                direct::probe(&check.probe, *address, deadline()).await
            }
            Route::Tunnel(way) => {
                let session = self.session(way, ports).await?;
                Ok(tunnel::probe(&check.probe, session, deadline()).await?)
            }
            Route::Ping(way) => {
                let session = self.session(way, ports).await?;
                let pong = tunnel::expect_pong(session, deadline()).await?;
                self.asker(check, ports)?.prove_after_pong(*way, proof).await?;
                return Ok(pong);
            }
            Route::Exchange { ways, has_tcp } => {
                self.asker(check, ports)?.prove(ways, *has_tcp, proof, &self.sockets).await
            }
            Route::DirectAndTunnel(address, way) => {
                let permit = self.sockets.acquire().await;
                let session = self.session(way, ports).await?;
                let deadline = deadline();
                let direct = async move {
                    let _permit = permit;
                    direct::probe(&check.probe, *address, deadline).await
                };
                let tunnelled = async { Ok(tunnel::expect_answer(session, deadline).await?) };
                // If both time out, the host is down and the tunnel is not the cause.
                tokio::try_join!(biased; direct, tunnelled).map(drop)
            }
        };
        outcome.map(|()| Pong::default())
    }

    fn sessions(&self) -> Outcome<&Sessions> {
        Ok(self.sessions.as_ref().ok_or("cannot use the tunnel: give the agent CAP_NET_RAW")?)
    }

    fn asker<'a>(&'a self, check: &Check, ports: &'a mut Ports) -> Outcome<Asker<'a>> {
        Ok(Asker { sessions: self.sessions()?, ports, timeout: check.timeout })
    }

    async fn session(&self, tunnel: &Tunnel, ports: &mut Ports) -> Result<Session, String> {
        self.sessions()?
            .open(*tunnel, ports)
            .await
            .map_err(|error| format!("cannot start a check through {tunnel}: {error}"))
    }
}
