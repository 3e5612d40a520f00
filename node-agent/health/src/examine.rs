//! Tests one tunnel stage by stage, for a traffic check. It sends at most 30 packets.

use std::time::Duration;

use sluice_tunnel::{Ports, Sessions, Tunnel};

use crate::attempt::Outcome;
use crate::exchange::{Asker, no_answer, replies_dropped};
use crate::tunnel::{Answer, Question};

/// Leaves time for six attempts.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Each result has its message.
#[derive(Debug, PartialEq, Eq)]
pub enum TunnelResult {
    Works(String),
    Fails(String),
    Unknown(String),
}

/// Tests the tunnel, replies from the VIP, the MTU and the server. Without `has_tcp`, only the tunnel itself is tested.
pub async fn examine(sessions: &Sessions, way: Tunnel, has_tcp: bool) -> TunnelResult {
    let asker = Asker { sessions, ports: &mut Ports::starting_at(rand::random()), timeout: TIMEOUT };
    stages(asker, way, has_tcp).await.unwrap_or_else(TunnelResult::Fails)
}

async fn stages(mut asker: Asker<'_>, way: Tunnel, has_tcp: bool) -> Outcome<TunnelResult> {
    let vip = way.vip;
    let mtu = way.hop.mtu;

    if asker.ask(way, Question::Ping).await?.is_none() {
        return Err(no_answer(&way));
    }
    if has_tcp && asker.ask(way, Question::VipReply).await?.is_none() {
        return Err(replies_dropped(&way).message);
    }
    if asker.ask(way, Question::FullSize).await?.is_none() {
        return Err(format!(
            "{way} loses packets of {mtu} bytes: give the nodes' interfaces the MTU of the network between them"
        ));
    }

    if !has_tcp {
        return Ok(TunnelResult::Works(format!(
            "{way} carries {mtu} bytes; the UDP server on {vip} was not asked"
        )));
    }
    Ok(match asker.ask(way, Question::Server).await? {
        Some(Answer::Reset) => TunnelResult::Fails(format!(
            "{way} works, but the backend refuses {vip}: make the server listen on the VIP or on all addresses"
        )),
        Some(_) => TunnelResult::Works(format!("{vip} answers through {way}, which carries {mtu} bytes")),
        None => TunnelResult::Unknown(format!(
            "{way} works, but the server on {vip} does not answer {}: check its source ranges, filters and network policies",
            way.local
        )),
    })
}
