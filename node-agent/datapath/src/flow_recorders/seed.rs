//! Adds idle TCP connections and UDP sessions to the flow table. The recorder has never seen those that are older than it, and forgets the others
//! after some hours.
//!
//! Each connection becomes an ACK or a datagram that the recorder gets in a test run.

use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use sluice_plan::protocol::{TCP, UDP};

use super::completeness::Completeness;
use super::open_connections::{self, Connection};
use super::table::FlowTable;
use crate::load::test_run;

/// The time between two seedings, which is well within the lifetime of a connection's entry.
pub const INTERVAL: Duration = Duration::from_mins(30);

const ETHERNET_LENGTH: usize = 14;
const ACK: u8 = 0x10;

/// Runs the recorder on a packet of each open connection. That takes several microseconds for each.
pub fn seed(recorder: &OwnedFd, table: &FlowTable, completeness: &Completeness) {
    let mut recorded = 0u64;
    let mut record = |connection: Connection| {
        // The recorder would take a datagram for the start of a new flow, which ends a refusal.
        table.unless_refused(&connection, || {
            if test_run(recorder.as_fd(), &outgoing_packet(&connection), &mut [], 1, None).is_ok() {
                recorded += 1;
            }
        });
    };
    if let Err(error) = open_connections::of_sockets(TCP, &mut record) {
        tracing::warn!(%error, "cannot list the node's sockets, so mitigations do not spare their idle connections");
    }
    // A UDP socket may have sent before the recorder ran. In a complete table, a socket without an entry has not.
    if !completeness.is_complete()
        && let Err(error) = open_connections::of_sockets(UDP, &mut record)
    {
        tracing::warn!(%error, "cannot list the node's UDP sockets, so allowEstablished passes their replies only after they send again");
    }
    // A node without NAT need not have conntrack.
    if let Err(error) = open_connections::of_conntrack(&mut record) {
        tracing::info!(%error, "cannot read conntrack, so mitigations do not spare the idle connections of pods");
    }
    tracing::debug!(recorded, "added the open connections to the flow table");
}

/// Returns a frame with only the fields that the recorder reads.
fn outgoing_packet(connection: &Connection) -> [u8; ETHERNET_LENGTH + 60] {
    let mut frame = [0; ETHERNET_LENGTH + 60];
    let mut put = |offset: usize, bytes: &[u8]| frame[offset..offset + bytes.len()].copy_from_slice(bytes);
    let transport = match connection.remote {
        IpAddr::V4(remote) => {
            // The EtherType, then the header up to its protocol: no options, a total length of 40, and a TTL of 64.
            put(ETHERNET_LENGTH - 2, &[0x08, 0x00, 0x45, 0, 0, 40, 0, 0, 0, 0, 64, connection.protocol]);
            put(ETHERNET_LENGTH + 16, &remote.octets());
            ETHERNET_LENGTH + 20
        }
        IpAddr::V6(remote) => {
            // The EtherType, then the header up to its addresses: a payload of 20 bytes, and a hop limit of 64.
            put(ETHERNET_LENGTH - 2, &[0x86, 0xdd, 0x60, 0, 0, 0, 0, 20, connection.protocol, 64]);
            put(ETHERNET_LENGTH + 24, &remote.octets());
            ETHERNET_LENGTH + 40
        }
    };
    put(transport, &connection.local_port.to_be_bytes());
    put(transport + 2, &connection.remote_port.to_be_bytes());
    // A TCP header length of five words, and the flags.
    put(transport + 12, &[0x50, ACK]);
    frame
}
