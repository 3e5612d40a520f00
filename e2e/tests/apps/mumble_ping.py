"""Sends UDP pings to a Mumble server, and prints the share that it answers. Usage: mumble_ping.py SERVER SOURCE"""

import contextlib
import socket
import sys

PINGS = 10

server, source = sys.argv[1:]
answers = 0
with socket.socket(type=socket.SOCK_DGRAM) as udp:
    udp.bind((source, 0))
    udp.settimeout(0.5)
    for number in range(PINGS):
        udp.sendto(bytes(4) + number.to_bytes(8), (server, 64738))
        with contextlib.suppress(TimeoutError):
            udp.recv(64)
            answers += 1
print(answers / PINGS)
