//! Packet sockets, through which the agent receives the packets that the program hands to it, and sends whole frames.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

/// A classic BPF instruction: code, jump if true, jump if false, constant.
type Instruction = (u16, u8, u8, u32);
const LOAD_WORD: u16 = 0x20;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
/// `SKF_AD_OFF + SKF_AD_PROTOCOL`.
const PROTOCOL: u32 = 0xffff_f000;
/// `SKF_AD_OFF + SKF_AD_PKTTYPE`.
const PACKET_TYPE: u32 = 0xffff_f004;
const ACCEPT: Instruction = (RETURN, 0, 0, u32::MAX);
const REJECT: Instruction = (RETURN, 0, 0, 0);
/// A socket with this EtherType receives nothing until it is bound.
const NO_ETHER_TYPE: u16 = 0;
const ALL_INTERFACES: u32 = 0;

/// A non-blocking socket. It needs `CAP_NET_RAW`.
#[derive(Debug)]
pub struct PacketSocket(OwnedFd);

/// A frame that [`PacketSocket::receive`] copied, from its Ethernet header on.
#[derive(Clone, Copy, Debug)]
pub struct Received {
    pub length: usize,
    /// For a frame in a VLAN, bond or bridge, [`PacketSocket::open`] gives the upper device. A VLAN tag is removed.
    pub ifindex: u32,
}

impl PacketSocket {
    /// Opens a socket that receives incoming frames of one EtherType, or none for 0. Sent frames bypass tc and netfilter, as
    /// those of XDP do.
    pub fn open(ether_type: u16) -> io::Result<PacketSocket> {
        let kind = libc::SOCK_RAW | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
        // SAFETY: the call takes no pointers.
        let fd = check(unsafe { libc::socket(libc::AF_PACKET, kind, ether_type.to_be().into()) })?;
        // SAFETY: the descriptor is new and has no other owner.
        let socket = PacketSocket(unsafe { OwnedFd::from_raw_fd(fd) });
        socket.set_option(libc::SOL_PACKET, libc::PACKET_QDISC_BYPASS, &1i32)?;
        Ok(socket)
    }

    /// Like [`Self::open`], but receives frames before tc ingress, where a CNI's firewall may drop unknown EtherTypes. A frame in a
    /// VLAN, bond or bridge arrives once for each device. `filter` further limits the frames, unless it is empty.
    pub fn before_tc(ether_type: u16, filter: &[Instruction]) -> io::Result<PacketSocket> {
        let socket = PacketSocket::open(NO_ETHER_TYPE)?;
        let start = [(LOAD_WORD, 0, 0, PROTOCOL), (JUMP_IF_EQUAL, 1, 0, ether_type.into()), REJECT];
        socket.filter(&[&start, filter, &[ACCEPT]].concat())?;
        // Otherwise the kernel clones every outgoing packet for this socket.
        socket.set_option(libc::SOL_PACKET, libc::PACKET_IGNORE_OUTGOING, &1i32)?;
        socket.bind_to_all_types(ALL_INTERFACES)
    }

    /// Opens a socket that receives the frames that leave an interface, after tc egress.
    pub(crate) fn outgoing(ifindex: u32) -> io::Result<PacketSocket> {
        let socket = PacketSocket::open(NO_ETHER_TYPE)?;
        let is_outgoing = (JUMP_IF_EQUAL, 1, 0, libc::PACKET_OUTGOING.into());
        socket.filter(&[(LOAD_WORD, 0, 0, PACKET_TYPE), is_outgoing, REJECT, ACCEPT])?;
        socket.bind_to_all_types(ifindex)
    }

    /// Makes the socket receive frames of every EtherType on this interface.
    fn bind_to_all_types(self, ifindex: u32) -> io::Result<PacketSocket> {
        let address =
            libc::sockaddr_ll { sll_protocol: (libc::ETH_P_ALL as u16).to_be(), ..link_address(ifindex) };
        // SAFETY: the address outlives the call, and the size is its own.
        check(unsafe {
            libc::bind(self.as_raw_fd(), (&raw const address).cast(), size_of_val(&address) as u32)
        })?;
        Ok(self)
    }

    /// Attaches a classic BPF filter.
    pub fn filter(&self, program: &[Instruction]) -> io::Result<()> {
        let mut code: Vec<_> =
            program.iter().map(|&(code, jt, jf, k)| libc::sock_filter { code, jt, jf, k }).collect();
        let program = libc::sock_fprog { len: code.len() as u16, filter: code.as_mut_ptr() };
        self.set_option(libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, &program)
    }

    /// Makes an interface accept a multicast address while the socket is open.
    pub fn join(&self, ifindex: u32, [a, b, c, d, e, f]: [u8; 6]) -> io::Result<()> {
        let request = libc::packet_mreq {
            mr_ifindex: ifindex.cast_signed(),
            mr_type: libc::PACKET_MR_MULTICAST as u16,
            mr_alen: 6,
            mr_address: [a, b, c, d, e, f, 0, 0],
        };
        self.set_option(libc::SOL_PACKET, libc::PACKET_ADD_MEMBERSHIP, &request)
    }

    pub fn send(&self, ifindex: u32, frame: &[u8]) -> io::Result<()> {
        let address = link_address(ifindex);
        let bytes = frame.as_ptr().cast();
        let address_pointer = (&raw const address).cast();
        // SAFETY: the frame and the address outlive the call, and the lengths are theirs.
        check(unsafe {
            libc::sendto(
                self.as_raw_fd(),
                bytes,
                frame.len(),
                0,
                address_pointer,
                size_of_val(&address) as u32,
            )
        })
        .map(drop)
    }

    /// Fails with `WouldBlock` if no frame is waiting.
    pub fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
        let mut address = link_address(0);
        let mut size = size_of_val(&address) as libc::socklen_t;
        let bytes = buffer.as_mut_ptr().cast();
        let address_pointer = (&raw mut address).cast();
        // SAFETY: the buffer and the address outlive the call, and the lengths are theirs.
        let length = check(unsafe {
            libc::recvfrom(self.as_raw_fd(), bytes, buffer.len(), 0, address_pointer, &raw mut size)
        })?;
        Ok(Received { length: length.unsigned_abs(), ifindex: address.sll_ifindex.cast_unsigned() })
    }

    fn set_option<T>(&self, level: libc::c_int, option: libc::c_int, value: &T) -> io::Result<()> {
        let bytes = std::ptr::from_ref(value).cast();
        let size = size_of::<T>() as libc::socklen_t;
        // SAFETY: the value outlives the call, and the size is its own.
        check(unsafe { libc::setsockopt(self.as_raw_fd(), level, option, bytes, size) }).map(drop)
    }
}

impl AsRawFd for PacketSocket {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

fn link_address(ifindex: u32) -> libc::sockaddr_ll {
    libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: 0,
        sll_ifindex: ifindex.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    }
}

fn check<T: Default + PartialOrd>(result: T) -> io::Result<T> {
    if result < T::default() { Err(io::Error::last_os_error()) } else { Ok(result) }
}
