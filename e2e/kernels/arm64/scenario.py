"""Tests Sluice in a guest with packets from outside it. arm64.sh runs this in a new network namespace.

The arguments are the command that starts the guest, whose standard input and output lead to a shell. The guest has one
NIC for the operator and one for each of two nodes. A bridge connects them to the clients, and leads nowhere else.
"""

import contextlib
import http.client
import json
import random
import re
import shlex
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator

CLIENT, BLOCKED, OPERATOR, VIP = "192.0.2.1", "192.0.2.2", "192.0.2.10", "203.0.113.10"
NODES = {"node-a": "192.0.2.11", "node-b": "192.0.2.12"}
TARGET = NODES["node-a"]
# A node trusts the sources that it has served, so these first connect during the flood.
NEW_CLIENTS = [f"192.0.2.{host}" for host in range(101, 106)]
# Packets per second. About 1,000 SYNs per second saturate an emulated CPU, so the first two are below their defaults.
THRESHOLD, SAMPLES, FLOOD_RATE = 200, 40, 700
# Seconds for each step. Debug builds are very slow under emulation.
DEADLINE = 300
CLI = "kubectl-sluice --data operator"


def check(holds: bool, claim: str) -> None:
    if not holds:
        sys.exit(f"FAILED: {claim}")
    print(f"ok: {claim}", flush=True)


def wait_until(holds: Callable[[], bool], claim: str) -> None:
    start = time.monotonic()
    while not (result := holds()) and time.monotonic() < start + DEADLINE:
        time.sleep(2)
    check(result, f"{claim} ({time.monotonic() - start:.0f} s)")


class Guest:
    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, script: str, node: str | None = None) -> str:
        """Returns the output of a script that must succeed. With a node, it runs in that node's network namespace."""
        assert self.process.stdin and self.process.stdout
        enter = f"nsenter -n -t $(cat {node}/pid)" if node else ""
        command = f"{enter} sh -ec {shlex.quote(script)} </dev/null; printf '\\nexit=%d\\n' $?"
        print(command, file=self.process.stdin, flush=True)
        output = ""
        for line in self.process.stdout:
            if line == "exit=0\n":
                return output.strip()
            output += line
            if line.startswith("exit="):
                sys.exit(f"FAILED: {script}\n{output}")
        sys.exit(f"FAILED: the guest has stopped\n{output}")

    def write(self, name: str, document: object) -> None:
        self.run(f"echo {shlex.quote(json.dumps(document))} >policies/{name}.yaml")

    def apply(self, kind: str, metadata: dict[str, str], spec: dict[str, object]) -> None:
        """Applies a policy to node-a, and waits until the node runs it."""
        spec = {"nodeSelector": {"matchLabels": {"name": "node-a"}}, "interfaces": {"defaultRoute": True}, **spec}
        self.write(kind, {"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
        # Polling with the CLI would take much of the guest's CPU time.
        status = f"cat operator/status/{kind.lower()}-*.yaml | tee logs/{kind}.yaml"
        wait_until(lambda: "summary: 1/1" in self.run(status), f"node-a runs the {kind}")

    def dropped(self, rule: str) -> int:
        found = re.search(rf" {rule} +drop +(\d+)", self.run(f"{CLI} get counters"))
        return int(found[1]) if found else 0


def create_network() -> None:
    if subprocess.check_output(["ip", "link", "show", "up"]):
        sys.exit("scenario.py needs a new network namespace: run arm64.sh")
    commands = ["link add switch up type bridge"]
    for tap in range(1 + len(NODES)):
        commands += [f"tuntap add tap{tap} mode tap", f"link set tap{tap} master switch up"]
    commands += [f"address add {address}/24 dev switch" for address in [CLIENT, BLOCKED, *NEW_CLIENTS]]
    commands += [f"route add {VIP} via {TARGET}"]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def start_fleet(guest: Guest) -> None:
    print(guest.run("uname -srm; grep -m1 KernelPageSize /proc/self/smaps"), flush=True)
    guest.run(f"mkdir policies; ip link set lo up; ip link set eth0 up; ip address add {OPERATOR}/24 dev eth0")
    pool = {"name": "public", "prefixes": ["203.0.113.0/24"]}
    guest.write("fleet", {"addressPools": [pool], "sampling": {"maxSamplesPerSecond": SAMPLES}})
    guest.run("sluice-operator --source dir:policies --data operator --listen 0.0.0.0:9443 >logs/operator.log 2>&1 &")
    wait_until(lambda: "No policies" in guest.run(f"{CLI} status || true"), "the operator answers")
    for nic, (node, address) in enumerate(NODES.items(), 1):
        # The web server keeps the node's namespace alive.
        guest.run(f"""
            mkdir -p {node}/www; echo {node} >{node}/www/index.html
            unshare -n sh -c 'echo $$ >{node}/pid; exec busybox httpd -f -h {node}/www' >logs/{node}-web.log 2>&1 &
            until [ -s {node}/pid ]; do sleep 1; done
            ip link set eth{nic} netns $(cat {node}/pid)
            {CLI} join {node} >{node}/token""")
        guest.run(f"""
            ip link set lo up; ip link set eth{nic} up; ip address add {address}/24 dev eth{nic}
            ip route add default via {CLIENT}
            unshare -m sh -ec 'mount -t sysfs sys /sys; mount -t bpf bpf /sys/fs/bpf; mount -t tmpfs run /run
                exec sluice-agent --node {node} --label name={node} --state {node}/state --operator {OPERATOR}:9443 \
                    --ca operator/pki/ca.crt --token-file {node}/token' >logs/{node}.log 2>&1 &""", node)


def fetch(address: str, source: str = CLIENT) -> str | None:
    """Returns the name of the node that answers an HTTP request."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=10, source_address=(source, 0))) as connection:
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode().strip()
        except OSError:
            return None


def forged_syn() -> bytes:
    """Returns a SYN from 198.18.0.0/16 with Linux's options. The kernel adds the IP checksum."""
    addresses = bytes([198, 18]) + random.randbytes(2) + socket.inet_aton(TARGET)
    tcp = struct.pack("!HHIIBBHI", random.randrange(32768, 61000), 80, random.getrandbits(32), 0, 10 << 4, 2, 64240, 0)
    tcp += bytes.fromhex("020405b4 0402 080a") + random.randbytes(4) + bytes.fromhex("00000000 01 030307")
    checksum = -(int.from_bytes(addresses + tcp, "big") + socket.IPPROTO_TCP + len(tcp)) % 0xFFFF
    ip = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(tcp), random.getrandbits(16), 0x4000, 64, socket.IPPROTO_TCP, 0)
    return ip + addresses + tcp[:16] + checksum.to_bytes(2, "big") + tcp[18:]


@contextlib.contextmanager
def flood() -> Iterator[None]:
    stop, burst = threading.Event(), 20

    def send() -> None:
        start = time.monotonic()
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
            for sent in range(0, 3 * DEADLINE * FLOOD_RATE, burst):
                if stop.wait(start + sent / FLOOD_RATE - time.monotonic()):
                    return
                for _ in range(burst):
                    raw.sendto(forged_syn(), (TARGET, 0))

    sender = threading.Thread(target=send)
    sender.start()
    try:
        yield
    finally:
        stop.set()
        sender.join()


def passed_share(guest: Guest) -> float:
    """Returns the share of node-a's packets that reach its TCP stack, by the kernel's own counters."""
    seconds = 5
    read = "awk '/eth1:/ { print $3 } /^Tcp: [0-9]/ { print $11 }' /proc/net/dev /proc/net/snmp"
    counts = [int(count) for count in guest.run(f"{read}; sleep {seconds}; {read}", "node-a").split()]
    received, passed = counts[2] - counts[0], counts[3] - counts[1]
    check(received > THRESHOLD * seconds, f"the flood arrives: {received} packets, of which {passed} reach TCP")
    return passed / received


def test_filter(guest: Guest) -> None:
    wait_until(lambda: fetch(TARGET, BLOCKED) == "node-a", "the server answers without a filter")
    rule = {"name": "blocked", "action": "Drop", "match": {"sources": {"cidrs": [f"{BLOCKED}/32"]}}}
    guest.apply("XdpFilter", {"name": "block-list"}, {"rules": [rule]})
    check(fetch(TARGET, BLOCKED) is None, "the blocked source gets no answer")
    check(fetch(TARGET) == "node-a", "another source gets one")
    wait_until(lambda: guest.dropped("blocked") > 0, "the rule counts its drops")


def test_protection(guest: Guest) -> None:
    with flood():
        check(passed_share(guest) > 0.9, "a SYN flood passes without protection")
    guest.apply("XdpProtection", {"name": "edge"}, {"threshold": {"packetsPerSecond": THRESHOLD}})
    check(fetch(TARGET) == "node-a", "the protected server answers")
    with flood():
        wait_until(lambda: passed_share(guest) < 0.1, "the node stops the flood")
        for client in NEW_CLIENTS:
            check(fetch(TARGET, client) == "node-a", f"the new client {client} gets in")
        check(passed_share(guest) < 0.1, "the flood is still stopped")
        wait_until(lambda: guest.dropped("syn-challenge") > 0, "the armed challenge counts its drops")


def test_balancer(guest: Guest) -> None:
    spec: dict[str, object] = {
        "addresses": [VIP],
        "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
        "backends": {"static": [{"address": address} for address in NODES.values()]},
    }
    guest.apply("XdpLoadBalancer", {"name": "web", "namespace": "default"}, spec)
    # The VIP's route leads to node-a, so only the tunnel reaches node-b.
    wait_until(lambda: fetch(VIP) == "node-b", "a connection goes through the tunnel")
    answers = Counter(fetch(VIP) for _ in range(30))
    check(set(answers) == set(NODES), f"the backends share 30 connections: {dict(answers)}")
    wait_until(lambda: guest.run(f"{CLI} status | tee logs/status.log").count(" True ") == 3, "all policies are Ready")


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("FAILED: stopped before the end"))
    create_network()
    guest = Guest(sys.argv[1:])
    try:
        start_fleet(guest)
        test_filter(guest)
        test_protection(guest)
        test_balancer(guest)
        print(guest.run(f"{CLI} status; {CLI} nodes -o wide; {CLI} get counters"))
    finally:
        guest.process.kill()
        guest.process.wait()


if __name__ == "__main__":
    main()
