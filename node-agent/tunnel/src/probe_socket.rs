//! Connects the health check sessions to the kernel.

use std::io;
use std::sync::Arc;

use sluice_abi::{PROBE_ETHER_TYPE, ProbeKey};
use sluice_datapath::ProbeRegistry;

use crate::socket::{FRAME_BUFFER, Socket};
use crate::{Sessions, Wire};

/// The one packet socket that all health checks share.
pub struct ProbeSocket {
    kernel: Arc<Kernel>,
    sessions: Sessions,
}

struct Kernel {
    socket: Socket,
    registry: ProbeRegistry,
}

impl ProbeSocket {
    /// Opens the socket, which needs `CAP_NET_RAW`.
    pub fn open(registry: ProbeRegistry) -> io::Result<ProbeSocket> {
        let kernel = Arc::new(Kernel { socket: Socket::open(PROBE_ETHER_TYPE)?, registry });
        Ok(ProbeSocket { sessions: Sessions::new(kernel.clone()), kernel })
    }

    pub fn sessions(&self) -> Sessions {
        self.sessions.clone()
    }

    /// Delivers replies to their sessions forever.
    pub async fn run(self) -> ! {
        let mut buffer = vec![0; FRAME_BUFFER];
        loop {
            self.sessions.deliver(self.kernel.socket.receive(&mut buffer).await);
        }
    }
}

impl Wire for Kernel {
    fn send(&self, ifindex: u32, frame: &[u8]) -> io::Result<()> {
        self.socket.send(ifindex, frame)
    }

    fn register(&self, key: &ProbeKey) -> io::Result<()> {
        self.registry.insert(key)
    }

    fn unregister(&self, key: &ProbeKey) -> io::Result<()> {
        self.registry.remove(key)
    }
}
