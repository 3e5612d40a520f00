//! Accepts the AF_XDP sockets of applications.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;

use sluice_abi::{ANY_QUEUE, TargetKey};
use sluice_datapath::RedirectMaps;
use sluice_plan::steering::RedirectTarget;

use crate::xsk::Request;

/// The name of the registration socket in the agent's state directory.
const FILE: &str = "xsk.sock";

/// Serves registrations, and never returns. The agent keeps enforcing its policies if it cannot listen.
pub async fn serve(state: PathBuf, maps: Option<Arc<RedirectMaps>>) -> anyhow::Result<()> {
    let path = state.join(FILE);
    let accept = move |request, socket| match &maps {
        Some(maps) => register(maps, &request, &socket),
        None => Err("this node's kernel does not support AF_XDP".to_owned()),
    };
    if let Err(error) = crate::xsk::serve(&path, accept).await {
        tracing::warn!(path = %path.display(), %error, "cannot listen for AF_XDP sockets");
    }
    std::future::pending().await
}

fn register(maps: &RedirectMaps, request: &Request, socket: &OwnedFd) -> Result<(), String> {
    let Request { name, interface, queue } = request;
    let ingress = nix::net::if_::if_nametoindex(interface.as_str())
        .map_err(|_| format!("this node has no interface {interface}: write its name as ip link shows it"))?;
    if *queue == ANY_QUEUE {
        return Err(format!("{queue} is not a queue: write the queue that the socket is bound to"));
    }
    let key = TargetKey { target: RedirectTarget::Socket(name.clone()).id(), ingress, queue: *queue };
    maps.register(key, socket.as_fd()).map_err(|error| format!("cannot register the socket: {error}"))?;
    tracing::info!(name, interface, queue, "an application registered an AF_XDP socket");
    Ok(())
}
