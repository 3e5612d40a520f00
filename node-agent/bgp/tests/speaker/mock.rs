//! A scripted IPv4 peer on loopback.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use sluice_bgp::{Peer, Wanted};
use socket2::SockRef;

use crate::harness::{TIMEOUT, wanted};

pub const OPEN: u8 = 1;
pub const UPDATE: u8 = 2;
pub const NOTIFICATION: u8 = 3;
pub const KEEPALIVE: u8 = 4;
pub const ROUTE_REFRESH: u8 = 5;

pub struct Mock(TcpListener);

impl Mock {
    pub fn listen() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        // Accepted connections inherit the timeouts.
        SockRef::from(&listener).set_read_timeout(Some(TIMEOUT)).unwrap();
        SockRef::from(&listener).set_write_timeout(Some(TIMEOUT)).unwrap();
        Self(listener)
    }

    pub fn wanted(&self, change: impl FnOnce(&mut Peer)) -> Wanted {
        wanted(&self.0.local_addr().unwrap().to_string(), change)
    }

    /// Accepts a connection as AS 64512, without capabilities.
    pub fn accept(&self) -> Connection {
        self.accept_with(&[])
    }

    /// Offers IPv4 unicast and IPv4 FlowSpec.
    pub fn accept_with_flowspec(&self) -> Connection {
        self.accept_with(&[2, 12, 1, 4, 0, 1, 0, 1, 1, 4, 0, 1, 0, 133])
    }

    fn accept_with(&self, parameters: &[u8]) -> Connection {
        let (stream, _) = self.0.accept().unwrap();
        let mut connection = Connection(stream);
        connection.next(OPEN).unwrap();
        connection
            .send(OPEN, &[&[4, 0xfc, 0, 0, 90, 192, 0, 2, 1, parameters.len() as u8], parameters].concat());
        connection.send(KEEPALIVE, &[]);
        connection
    }
}

pub struct Connection(TcpStream);

impl Connection {
    pub fn send(&mut self, kind: u8, body: &[u8]) {
        let length = (19 + body.len() as u16).to_be_bytes();
        self.0.write_all(&[&[0xff; 16][..], &length, &[kind], body].concat()).unwrap();
    }

    /// Returns the body of the next message of this kind, or `None` at the end of the stream.
    pub fn next(&mut self, kind: u8) -> Option<Vec<u8>> {
        loop {
            let mut header = [0; 19];
            self.0.read_exact(&mut header).ok()?;
            let mut body = vec![0; usize::from(u16::from_be_bytes([header[16], header[17]])) - header.len()];
            self.0.read_exact(&mut body).unwrap();
            if header[18] == kind {
                return Some(body);
            }
        }
    }
}
