//! Probes through the tunnel to the VIP on one backend.

mod connection;
mod packets;
mod resend;
mod stream;

use std::io;

use sluice_abi::signal;
use sluice_balance::checks::Pong;
use sluice_plan::Probe;
use sluice_tunnel::{Reply, Session, Tunnel};
use tokio::time::timeout_at;

use self::packets::Flow;
pub(crate) use self::packets::{Answer, Question};
use crate::attempt::{Deadline, Outcome};
use crate::protocol;
use resend::Resend;

/// Runs a probe against the VIP's port.
pub(crate) async fn probe(probe: &Probe, session: Session, deadline: Deadline) -> Outcome {
    let tunnel = *session.tunnel();
    let outcome = if let Probe::Udp { send, expect } = probe {
        protocol::check_datagram(&exchange(session, send, deadline).await?, expect)
    } else {
        let stream = deadline.limit(stream::connect(session, deadline.at)).await;
        protocol::run(probe, explain(stream, &tunnel, deadline)?, tunnel.vip, deadline).await
    };
    outcome.map_err(|failure| format!("{} on {}: {failure}", tunnel.vip, tunnel.backend))
}

/// Passes if the backend's XDP program or its TCP stack answers a ping.
pub(crate) async fn expect_answer(mut session: Session, deadline: Deadline) -> Outcome {
    let answer = deadline.limit(ask(&mut session, Question::Ping)).await;
    explain(answer, session.tunnel(), deadline).map(drop)
}

/// Passes only if the backend's XDP program answers a ping.
pub(crate) async fn expect_pong(mut session: Session, deadline: Deadline) -> Outcome<Pong> {
    let tunnel = *session.tunnel();
    match deadline.limit(ask(&mut session, Question::Strays)).await {
        Some(Ok(Answer::Pong(pong))) => Ok(pong),
        Some(Ok(_)) => Err(format!(
            "{tunnel} works, but no XDP program answered there: run an agent on the interface that receives the tunnel"
        )),
        Some(Err(error)) => explain(Some(Err(error)), &tunnel, deadline),
        None => Err(format!(
            "no reply through {tunnel} within {deadline}: if the host is up, run an agent there and let the network pass the tunnel"
        )),
    }
}

/// Turns an error, or `None` for a timeout, into a message.
fn explain<T>(result: Option<io::Result<T>>, tunnel: &Tunnel, deadline: Deadline) -> Result<T, String> {
    let Tunnel { backend, vip, .. } = tunnel;
    match result {
        Some(Ok(value)) => Ok(value),
        Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err(format!(
            "connection refused on the VIP {vip} by {backend}: make the server listen on the VIP or on all addresses"
        )),
        Some(Err(error)) => Err(format!("cannot send through {tunnel}: {error}")),
        None => Err(format!(
            "no reply through {tunnel} for {vip} within {deadline}: if the host is up, run an agent there or set up the tunnel device, \
             and check that no stateful firewall or source address check drops its replies from the VIP"
        )),
    }
}

/// Repeats a SYN until the backend answers.
pub(crate) async fn ask(session: &mut Session, question: Question) -> io::Result<Answer> {
    let flow = Flow::new(session);
    let mut resend = Resend::new();
    loop {
        let tunnel_signal = if question == Question::Server { signal::NONE } else { signal::PING };
        session.send(&flow.syn(question)?, tunnel_signal)?;
        let next = resend.next();
        while let Ok(reply) = timeout_at(next, session.receive()).await {
            if let Some(answer) = accept_answer(session, &flow, &reply)? {
                return Ok(answer);
            }
        }
    }
}

/// Recognizes the answer to a ping. A connection that the ping opened is reset.
fn accept_answer(session: &Session, flow: &Flow, reply: &Reply) -> io::Result<Option<Answer>> {
    let answer = flow.answer(reply);
    if answer == Some(Answer::SynAck) {
        session.send(&flow.reset()?, signal::NONE)?;
    }
    Ok(answer)
}

/// Sends a datagram until the VIP replies. Pings accompany the repeats, to tell a broken tunnel from a silent server.
async fn exchange(mut session: Session, request: &[u8], deadline: Deadline) -> Result<Vec<u8>, String> {
    let tunnel = *session.tunnel();
    let flow = Flow::new(&session);
    let mut is_tunnel_working = false;
    let attempts = async {
        let datagram = flow.datagram(request)?;
        let mut resend = Resend::new();
        loop {
            session.send(&datagram, signal::NONE)?;
            let next = resend.next();
            while let Ok(reply) = timeout_at(next, session.receive()).await {
                if let Some(payload) = flow.payload(&reply) {
                    return Ok(payload.to_vec());
                }
                if accept_answer(&session, &flow, &reply)?.is_some() {
                    is_tunnel_working = true;
                }
            }
            if !is_tunnel_working {
                session.send(&flow.syn(Question::Ping)?, signal::PING)?;
            }
        }
    };
    match deadline.limit(attempts).await {
        None if is_tunnel_working => Err(format!(
            "no UDP reply from the VIP {} within {deadline}, although {tunnel} works: make the server listen on the VIP and reply from it",
            tunnel.vip
        )),
        result => explain(result, &tunnel, deadline),
    }
}
