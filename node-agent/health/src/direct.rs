//! Probes over kernel sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use sluice_balance::checks::{Cause, Failure};
use sluice_plan::Probe;
use tokio::io::Interest;
use tokio::net::{TcpStream, UdpSocket};

use crate::attempt::Deadline;
use crate::protocol;

/// The rest of a longer UDP reply is ignored.
const MAX_REPLY_BYTES: usize = 4096;

pub(crate) async fn probe(probe: &Probe, address: SocketAddr, deadline: Deadline) -> Result<(), Failure> {
    let outcome = if let Probe::Udp { send, expect } = probe {
        match deadline.limit(exchange(address, send)).await {
            Some(Ok(reply)) => protocol::check_datagram(&reply, expect),
            Some(Err(error)) => Err(format!("UDP check failed: {error}")),
            None => Err(format!("no UDP reply within {deadline}")),
        }
    } else {
        protocol::run(probe, connect(address, deadline).await?, address, deadline).await
    };
    outcome.map_err(|failure| format!("{address}: {failure}").into())
}

async fn connect(address: SocketAddr, deadline: Deadline) -> Result<TcpStream, Failure> {
    let failure =
        |error| Failure { cause: Cause::NoConnection, message: format!("connect to {address}: {error}") };
    match deadline.limit(TcpStream::connect(address)).await {
        Some(Ok(stream)) => {
            // Without this the check is only slower.
            _ = stream.set_nodelay(true);
            Ok(stream)
        }
        Some(Err(error)) => Err(failure(error.to_string())),
        None => Err(failure(format!("timed out after {deadline}"))),
    }
}

async fn exchange(address: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    socket.send(request).await?;
    // An ICMP error does not make the socket readable.
    socket.ready(Interest::READABLE | Interest::ERROR).await?;
    if let Some(error) = socket.take_error()? {
        return Err(error);
    }
    let mut reply = vec![0; MAX_REPLY_BYTES];
    let length = socket.recv(&mut reply).await?;
    reply.truncate(length);
    Ok(reply)
}
