"""An ENet game. Usage: game.py LIBRARY SERVER [SOURCE [SECONDS]].

Without a source it hosts the game, and echoes each update. With a source it joins the game. It then plays for the seconds, and prints
the share of its updates that came back.
"""

import ctypes
import socket
import struct
import sys
import time

PORT, SLOTS, CONNECTED, RECEIVED, UNSEQUENCED = 7777, 64, 1, 3, 2
CHANNELS = ctypes.c_size_t(2)
UPDATES_PER_SECOND = 20


class Event(ctypes.Structure):
    _fields_ = (
        ("kind", ctypes.c_int),
        ("peer", ctypes.c_void_p),
        ("channel", ctypes.c_uint8),
        ("data", ctypes.c_uint32),
        ("packet", ctypes.c_void_p),
    )


def address(text, port):
    return struct.pack("4sH2x", socket.inet_aton(text), port)


def events(host, seconds):
    deadline, event = time.monotonic() + seconds, Event()
    while time.monotonic() < deadline:
        if enet.enet_host_service(host, ctypes.byref(event), 10) > 0:
            yield event


def send(peer, packet):
    enet.enet_peer_send(ctypes.c_void_p(peer), 0, ctypes.c_void_p(packet))


def create_host(own):
    return ctypes.c_void_p(enet.enet_host_create(own, ctypes.c_size_t(SLOTS), CHANNELS, 0, 0))


def serve(server):
    for event in events(create_host(address(server, PORT)), 600):
        if event.kind == RECEIVED:
            send(event.peer, event.packet)


def play(server, source, seconds="0"):
    host = create_host(address(source, 0))
    peer = enet.enet_host_connect(host, address(server, PORT), CHANNELS, 0)
    if not any(event.kind == CONNECTED for event in events(host, 5)):
        sys.exit("the server did not accept the player")
    updates, echoes = UPDATES_PER_SECOND * int(seconds), 0
    for _ in range(updates):
        send(peer, enet.enet_packet_create(bytes(40), ctypes.c_size_t(40), UNSEQUENCED))
        echoes += sum(event.kind == RECEIVED for event in events(host, 1 / UPDATES_PER_SECOND))
    if updates:
        echoes += sum(event.kind == RECEIVED for event in events(host, 0.5))
        print(echoes / updates)


library, *arguments = sys.argv[1:]
enet = ctypes.CDLL(library)
for function in enet.enet_host_create, enet.enet_host_connect, enet.enet_packet_create:
    function.restype = ctypes.c_void_p
(play if arguments[1:] else serve)(*arguments)
