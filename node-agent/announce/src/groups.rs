//! Joins IPv6 multicast groups, so that NICs and snooping switches deliver neighbour solicitations for VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv6Addr;

use socket2::{Domain, Socket, Type};

/// The kernel charges memberships to `net.core.optmem_max`, which allows about 300 per socket on older kernels.
const GROUPS_PER_SOCKET: usize = 128;

/// An interface index and a group address.
pub type Membership = (u32, Ipv6Addr);

/// The memberships belong to unbound UDP sockets, which receive nothing.
#[derive(Default)]
pub struct Groups {
    sockets: Vec<Socket>,
    /// The position of the socket that holds each membership.
    joined: BTreeMap<Membership, usize>,
}

impl Groups {
    pub fn update(&mut self, wanted: &BTreeSet<Membership>) -> io::Result<()> {
        self.joined.retain(|membership @ (ifindex, group), socket| {
            let is_wanted = wanted.contains(membership);
            if !is_wanted {
                // Leaving fails only if the membership is already gone.
                _ = self.sockets[*socket].leave_multicast_v6(group, *ifindex);
            }
            is_wanted
        });

        for membership @ (ifindex, group) in wanted {
            if !self.joined.contains_key(membership) {
                let socket = self.socket_with_room()?;
                self.sockets[socket].join_multicast_v6(group, *ifindex)?;
                self.joined.insert(*membership, socket);
            }
        }
        Ok(())
    }

    /// Returns the position of a socket that can join another group, and opens one if necessary.
    fn socket_with_room(&mut self) -> io::Result<usize> {
        let has_room = |socket: &usize| {
            self.joined.values().filter(|holder| *holder == socket).count() < GROUPS_PER_SOCKET
        };
        if let Some(socket) = (0..self.sockets.len()).find(has_room) {
            return Ok(socket);
        }
        self.sockets.push(Socket::new(Domain::IPV6, Type::DGRAM, None)?);
        Ok(self.sockets.len() - 1)
    }
}
