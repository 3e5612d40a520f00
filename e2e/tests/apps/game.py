"""An ENet game. Usage: game.py LIBRARY SERVER [SOURCE]. With a source it joins the game, and otherwise it hosts it."""

import ctypes
import socket
import struct
import sys
import time

PORT, SLOTS, CONNECTED = 7777, 64, 1
CHANNELS = ctypes.c_size_t(2)

library, server, *source = sys.argv[1:]
enet, event = ctypes.CDLL(library), ctypes.create_string_buffer(64)
enet.enet_host_create.restype = ctypes.c_void_p


def address(text, port):
    return struct.pack("4sH2x", socket.inet_aton(text), port)


own = address(source[0], 0) if source else address(server, PORT)
host = ctypes.c_void_p(enet.enet_host_create(own, ctypes.c_size_t(SLOTS), CHANNELS, 0, 0))
deadline = time.monotonic() + (5 if source else 600)
if source:
    enet.enet_host_connect(host, address(server, PORT), CHANNELS, 0)
while time.monotonic() < deadline:
    if enet.enet_host_service(host, event, 50) > 0 and source:
        sys.exit(event.raw[0] != CONNECTED)
sys.exit(1)
