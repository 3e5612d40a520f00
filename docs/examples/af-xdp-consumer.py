#!/usr/bin/env python3
"""Print the packets that Sluice redirects to an AF_XDP socket.

Run it as root on a node, with the name from a rule's `redirect: {socket: NAME}`:

    af-xdp-consumer.py dns eth0               # all receive queues
    af-xdp-consumer.py dns eth0 --queue 4 --count 10 --hex

Python has no memory barriers, so the ring access is correct only on x86-64. Use libxdp in a real application.
"""

import argparse
import ctypes
import errno
import fcntl
import ipaddress
import itertools
import json
import mmap
import os
import select
import socket
import struct
import sys
import time
from collections.abc import Iterator

# From <linux/if_xdp.h>, <linux/sockios.h> and <linux/ethtool.h>.
AF_XDP, SOL_XDP = 44, 283
XDP_MMAP_OFFSETS, XDP_RX_RING, XDP_UMEM_REG, XDP_UMEM_FILL_RING, XDP_UMEM_COMPLETION_RING = 1, 2, 4, 5, 6
XDP_PGOFF_RX_RING, XDP_UMEM_PGOFF_FILL_RING = 0, 0x100000000
XDP_COPY, XDP_ZEROCOPY = 2, 4
SIOCETHTOOL, ETHTOOL_GCHANNELS = 0x8946, 0x3C

FRAMES = 512
FRAME_BYTES = 4096


class Ring:
    """A ring that the kernel shares. One side advances the producer index, and the other the consumer index."""

    def __init__(self, xsk: socket.socket, page: int, offsets: tuple[int, ...], entry: str) -> None:
        producer, consumer, self.start, _flags = offsets
        self.entry = struct.Struct(entry)
        self.memory = mmap.mmap(xsk.fileno(), self.start + FRAMES * self.entry.size, offset=page)
        self.producer = ctypes.c_uint32.from_buffer(self.memory, producer)
        self.consumer = ctypes.c_uint32.from_buffer(self.memory, consumer)

    def position(self, index: int) -> int:
        return self.start + index % FRAMES * self.entry.size

    def push(self, address: int) -> None:
        self.entry.pack_into(self.memory, self.position(self.producer.value), address)
        self.producer.value += 1

    def pop(self) -> tuple[int, ...] | None:
        if self.consumer.value == self.producer.value:
            return None
        entry = self.entry.unpack_from(self.memory, self.position(self.consumer.value))
        self.consumer.value += 1
        return entry


class Receiver:
    """An AF_XDP socket on one receive queue, with its own packet memory (UMEM)."""

    def __init__(self, interface: str, queue: int, mode: int) -> None:
        self.queue = queue
        self.xsk = socket.socket(AF_XDP, socket.SOCK_RAW)
        self.umem = mmap.mmap(-1, FRAMES * FRAME_BYTES, flags=mmap.MAP_PRIVATE)
        address = ctypes.addressof(ctypes.c_char.from_buffer(self.umem))
        self.xsk.setsockopt(SOL_XDP, XDP_UMEM_REG, struct.pack("QQIIII", address, len(self.umem), FRAME_BYTES, 0, 0, 0))
        # The kernel requires a completion ring even if the socket never transmits.
        for ring in (XDP_RX_RING, XDP_UMEM_FILL_RING, XDP_UMEM_COMPLETION_RING):
            self.xsk.setsockopt(SOL_XDP, ring, FRAMES)
        offsets = struct.unpack("16Q", self.xsk.getsockopt(SOL_XDP, XDP_MMAP_OFFSETS, 128))
        self.received = Ring(self.xsk, XDP_PGOFF_RX_RING, offsets[0:4], "QII")
        self.free = Ring(self.xsk, XDP_UMEM_PGOFF_FILL_RING, offsets[8:12], "Q")
        for frame in range(FRAMES):
            self.free.push(frame * FRAME_BYTES)
        self.bind(struct.pack("HHIII", AF_XDP, mode, socket.if_nametoindex(interface), queue, 0))

    def bind(self, address: bytes) -> None:
        """Call bind(2) directly, because the socket module does not know AF_XDP addresses."""
        libc = ctypes.CDLL(None, use_errno=True)
        # The kernel frees a queue shortly after its previous socket has closed.
        deadline = time.monotonic() + 3
        while libc.bind(self.xsk.fileno(), address, len(address)) != 0:
            code = ctypes.get_errno()
            if code != errno.EBUSY or time.monotonic() > deadline:
                fix = {
                    errno.EBUSY: "stop the other AF_XDP application on this queue",
                    errno.EOPNOTSUPP: "omit --zero-copy",
                }.get(code, "check that `ethtool -l` shows this queue")
                sys.exit(f"cannot bind to queue {self.queue}: {os.strerror(code)}; {fix}")
            time.sleep(0.05)

    def fileno(self) -> int:
        return self.xsk.fileno()

    def packets(self) -> Iterator[bytes]:
        """Yield at most one ring of packets, so that a busy queue does not starve the others."""
        for address, length, _options in itertools.islice(iter(self.received.pop, None), FRAMES):
            packet = self.umem[address : address + length]
            self.free.push(address - address % FRAME_BYTES)
            yield packet


def register(agent: str, name: str, interface: str, receiver: Receiver) -> None:
    """Pass the socket to the agent. The registration lasts until the socket closes."""
    request = json.dumps({"name": name, "interface": interface, "queue": receiver.queue}) + "\n"
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(30)
            connection.connect(agent)
            socket.send_fds(connection, [request.encode()], [receiver.fileno()])
            answer = json.loads(connection.makefile().readline())
    except (OSError, ValueError) as error:
        sys.exit(f"no answer from the agent at {agent}: {error}; check --agent and that the agent runs")
    if not answer["ok"]:
        sys.exit(f"the agent rejected queue {receiver.queue}: {answer['error']}")


def queue_count(interface: str) -> int:
    """Return the number of receive queues, as `ethtool -l` does. A driver without channels has one."""
    channels = (ctypes.c_uint32 * 9)(ETHTOOL_GCHANNELS)
    request = struct.pack("16sP16x", interface.encode(), ctypes.addressof(channels))
    with socket.socket(socket.AF_UNIX) as any_socket:
        try:
            fcntl.ioctl(any_socket, SIOCETHTOOL, request)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
    receive_only, combined = int(channels[5]), int(channels[8])
    return max(1, receive_only + combined)


def describe(packet: bytes) -> str:
    """Return the protocol, addresses and ports of an untagged IP packet, or the EtherType of any other frame."""
    ether_type, ip = packet[12:14].hex(), packet[14:]
    if ether_type == "0800" and len(ip) >= 20:
        is_later_fragment = int.from_bytes(ip[6:8], "big") & 0x1FFF
        protocol, addresses = ip[9], (ip[12:16], ip[16:20])
        transport = b"" if is_later_fragment else ip[(ip[0] & 15) * 4 :]
    elif ether_type == "86dd" and len(ip) >= 40:
        protocol, addresses, transport = ip[6], (ip[8:24], ip[24:40]), ip[40:]
    else:
        return f"EtherType 0x{ether_type}"
    source, destination = (ipaddress.ip_address(address) for address in addresses)
    name = {6: "TCP", 17: "UDP", 132: "SCTP"}.get(protocol)
    if name is None or len(transport) < 4:
        return f"protocol {protocol} {source} > {destination}"
    source_port, destination_port = struct.unpack_from("!HH", transport)
    return f"{name} {source}.{source_port} > {destination}.{destination_port}"


def receive(receivers: list[Receiver]) -> Iterator[tuple[int, bytes]]:
    while True:
        for receiver in select.select(receivers, [], [])[0]:
            for packet in receiver.packets():
                yield receiver.queue, packet


def number(text: str) -> int:
    if not 0 <= int(text) < 2**32:
        raise ValueError(text)
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("name", help="the socket name in the rule")
    parser.add_argument("interface")
    parser.add_argument("--queue", type=number, action="append", help="a receive queue; repeatable (default: all)")
    parser.add_argument("--agent", default="/var/lib/sluice-agent/xsk.sock", help="default: %(default)s")
    parser.add_argument("--count", type=number, help="exit after this many packets")
    parser.add_argument("--hex", action="store_true", help="also print each frame's bytes")
    parser.add_argument("--zero-copy", action="store_true", help="needs native XDP and the driver's support")
    args = parser.parse_args()

    try:
        queues = sorted(set(args.queue or range(queue_count(args.interface))))
        receivers = [Receiver(args.interface, queue, XDP_ZEROCOPY if args.zero_copy else XDP_COPY) for queue in queues]
    except OSError as error:
        sys.exit(f"cannot open sockets on {args.interface}: {error}; check its name, CAP_NET_RAW and CAP_IPC_LOCK")
    for receiver in receivers:
        register(args.agent, args.name, args.interface, receiver)
    print(f"registered {args.name} on {args.interface}, queues {queues}", file=sys.stderr, flush=True)

    for queue, packet in itertools.islice(receive(receivers), args.count):
        frame = f" {packet.hex()}" if args.hex else ""
        print(f"queue {queue}: {describe(packet)}, {len(packet)} bytes{frame}", flush=True)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
