//! Reads one request and its descriptor from a connection, and checks the descriptor.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::sockopt::socket_domain;
use rustix::net::{AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recv, recvmsg};
use tokio::io::Interest;
use tokio::net::UnixStream;

use crate::xsk::request::Request;

/// The longest request, including its newline.
const MAX_REQUEST_BYTES: usize = 1024;
const ONE_DESCRIPTOR: &str = "attach exactly one AF_XDP socket with SCM_RIGHTS";

/// Reads up to the first newline or the end of the stream. An error closes every descriptor that has arrived.
pub(crate) async fn receive(stream: &UnixStream) -> Result<(Request, OwnedFd), String> {
    let mut message = [0; MAX_REQUEST_BYTES];
    let mut length = 0;
    let mut descriptors = Vec::new();
    let end = loop {
        let bytes_read = stream
            .async_io(Interest::READABLE, || read(stream, &mut message[length..], &mut descriptors))
            .await
            .map_err(|error| format!("cannot read the request: {error}"))?;
        length += bytes_read;
        let is_end_of_stream = bytes_read == 0;
        if descriptors.len() > 1 {
            return Err(format!("the request carries several descriptors; {ONE_DESCRIPTOR}"));
        }
        match message[..length].iter().position(|byte| *byte == b'\n') {
            Some(newline) => break newline,
            None if is_end_of_stream => break length,
            None if length == MAX_REQUEST_BYTES => {
                return Err(format!("the request is too long; send at most {MAX_REQUEST_BYTES} bytes"));
            }
            None => {}
        }
    };
    let request = Request::parse(&message[..end])?;
    let socket =
        descriptors.pop().ok_or_else(|| format!("the request carries no descriptor; {ONE_DESCRIPTOR}"))?;
    check(&socket)?;
    Ok((request, socket))
}

fn read(stream: &UnixStream, buffer: &mut [u8], descriptors: &mut Vec<OwnedFd>) -> io::Result<usize> {
    // Room for two descriptors reveals a surplus. The kernel closes those that do not fit.
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(stream, &mut [IoSliceMut::new(buffer)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    Ok(received.bytes)
}

/// Rejects a descriptor that cannot receive packets. The kernel would accept an unbound socket and then drop its packets.
fn check(socket: &OwnedFd) -> Result<(), String> {
    if socket_domain(socket) != Ok(AddressFamily::XDP) {
        return Err(format!("the descriptor is not an AF_XDP socket; {ONE_DESCRIPTOR}"));
    }
    // On an AF_XDP socket, this call only checks the state and wakes the driver. It consumes no packet.
    match recv(socket, &mut [0u8; 0], RecvFlags::DONTWAIT) {
        Err(Errno::NXIO) => {
            Err("the AF_XDP socket is not bound; bind it to the interface and queue first".into())
        }
        Err(Errno::NOBUFS) => {
            Err("the AF_XDP socket has no receive ring; set XDP_RX_RING before binding".into())
        }
        _ => Ok(()),
    }
}
