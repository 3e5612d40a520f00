//! Fragments the IPv4 packets that are too large for the tunnel.

use sluice_tunnel::Fragmenter;

use crate::datapath_thread::DatapathHandle;

/// Runs forever.
///
/// # Errors
/// The data plane's thread has ended.
pub async fn run(kernel: DatapathHandle) -> anyhow::Result<()> {
    let cookie = kernel.call(|datapath| datapath.cookie()).await?;
    match Fragmenter::open(cookie) {
        Ok(fragmenter) => match fragmenter.run().await {},
        Err(error) => {
            tracing::warn!(
                %error,
                "cannot open a packet socket, so load balancers drop IPv4 packets that need fragmenting; give the agent CAP_NET_RAW"
            );
            std::future::pending().await
        }
    }
}
