//! Sends sFlow datagrams to the fleet's collectors over UDP.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

#[derive(Default)]
pub struct Collectors(Vec<Collector>);

struct Collector {
    address: SocketAddr,
    /// `None` until the node has a route to the collector.
    socket: Option<UdpSocket>,
    has_warned: bool,
}

impl Collectors {
    pub fn set_addresses(&mut self, addresses: &[SocketAddr]) {
        if !self.0.iter().map(|collector| &collector.address).eq(addresses) {
            let collector =
                |&address| Collector { address, socket: connect(address).ok(), has_warned: false };
            self.0 = addresses.iter().map(collector).collect();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the address that identifies this node in its datagrams: its source address towards the first collector.
    pub fn agent_address(&self) -> IpAddr {
        let local = self.0.iter().find_map(|collector| collector.socket.as_ref()?.local_addr().ok());
        local.map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip())
    }

    /// Never blocks. Returns the number of datagrams that could not be sent.
    pub fn send(&mut self, datagrams: &[Vec<u8>]) -> u64 {
        let mut errors = 0;
        for collector in &mut self.0 {
            for datagram in datagrams {
                let Err(error) = collector.send(datagram) else { continue };
                errors += 1;
                if !collector.has_warned {
                    collector.has_warned = true;
                    tracing::warn!(collector = %collector.address, %error, "cannot send sFlow; further errors are only counted");
                }
            }
        }
        errors
    }
}

impl Collector {
    fn send(&mut self, datagram: &[u8]) -> io::Result<()> {
        let socket = match self.socket.take() {
            Some(socket) => socket,
            None => connect(self.address)?,
        };
        let sent = socket.send(datagram);

        // After any other error the node may have a new address or route.
        let is_socket_usable = match &sent {
            Ok(_) => true,
            Err(error) => {
                matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::WouldBlock)
            }
        };
        if is_socket_usable {
            self.socket = Some(socket);
        }
        sent.map(drop)
    }
}

fn connect(address: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_nonblocking(true)?;
    socket.connect(address)?;
    Ok(socket)
}
