#!/usr/bin/env python3
"""Measures the operator and three agents with many Services, against a real API server. Prints JSON.

The nodes are network namespaces without a kubelet or kube-proxy. A Service counts as served when node-a's XDP program
answers a ping to its VIP. An endpoint change counts when node-a tunnels a new connection to the endpoint's new node.
"""

import argparse
import contextlib
import ctypes
import http.client
import ipaddress
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
CLUSTER = f"slbs{os.getpid()}"
HUB = f"{CLUSTER}.cp"
NODES = {"node-a": "172.30.0.11", "node-b": "172.30.0.12", "node-c": "172.30.0.13"}
POOL = ipaddress.ip_network("198.18.0.0/16")
PATIENCE = 1200
# Idle threads of the agents and the operator exit within this time.
SETTLE_SECONDS = 15
IDLE_SECONDS = 30


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE).stdout.strip()


def inside(namespace: str, *command: str | Path) -> list[str | Path]:
    return ["nsenter", f"--net=/run/netns/{namespace}", *command]


def wait(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {what}")
        time.sleep(0.2)


class Api:
    """Talks to `kubectl proxy`, which is much faster than one kubectl process for each request."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def call(self, method: str, path: str, body: object = None) -> Any:
        connection = http.client.HTTPConnection("localhost")
        connection.sock = socket.socket(socket.AF_UNIX)
        with contextlib.closing(connection):
            connection.sock.connect(str(self.path))
            kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
            connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": kind})
            response = connection.getresponse()
            if response.status >= 300:
                raise RuntimeError(f"{method} {path}: {response.read().decode()}")
            return json.load(response)

    def add_service(self, name: str, policy: str = "Cluster") -> None:
        spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "externalTrafficPolicy": policy}
        service = {"metadata": {"name": name}, "spec": spec | {"ports": [{"port": 80}]}}
        self.call("POST", "/api/v1/namespaces/default/services", service)
        metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
        self.call("POST", SLICES, {"metadata": metadata, "addressType": "IPv4"} | endpoints("node-b"))

    def add_services(self, numbers: range) -> None:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(self.add_service, (f"s{number}" for number in numbers)))


SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def endpoints(node: str) -> dict[str, object]:
    return {"endpoints": [{"addresses": ["10.244.0.2"], "nodeName": node}]}


def start(stack: contextlib.ExitStack, log: Path, command: list[str | Path]) -> int:
    process = subprocess.Popen(command, stdout=stack.enter_context(log.open("w")), stderr=subprocess.STDOUT)
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process.pid


@contextlib.contextmanager
def cluster(binaries: Path, work: Path) -> Iterator[tuple[Api, dict[str, int]]]:
    """Yields the API and the process id of the operator and of each agent."""
    scripts, os.environ["CLUSTER"] = ROOT / "e2e/cluster", CLUSTER
    with contextlib.ExitStack() as stack:
        stack.callback(run, scripts / "down.sh")
        os.environ["KUBECONFIG"] = run(scripts / "api-up.sh", "--owner", str(os.getpid())).rpartition("=")[2]
        kubectl, api = scripts / "k", Api(work / "api")
        run(kubectl, "apply", "--server-side", "-f", ROOT / "crds/generated")
        run(kubectl, "wait", "--for=condition=Established", "crd", "--all")
        run(kubectl, "create", "namespace", "sluice-system")
        run(kubectl, "-n", "sluice-system", "create", "serviceaccount", "sluice-agent")
        start(stack, work / "proxy.log", [kubectl, "proxy", f"--unix-socket={api.path}"])
        (work / "fleet.yaml").write_text(f"addressPools: [{{name: all, prefixes: [{POOL}]}}]\n")
        (work / "bpf").mkdir()
        run("mount", "-t", "bpf", "bpf", work / "bpf")
        stack.callback(run, "umount", "--lazy", work / "bpf")
        admin = Path(os.environ["KUBECONFIG"]).with_name("admin.kubeconfig")
        operator = inside(HUB, "env", f"KUBECONFIG={admin}", binaries / "sluice-operator", "--source=kubernetes")
        operator += [f"--fleet={work}/fleet.yaml", f"--data={work}/data", "--name=172.30.0.10", "--default-load-balancer"]
        processes = {"operator": start(stack, work / "operator.log", [*operator, "--listen=0.0.0.0:9443"])}
        wait("the operator runs", lambda: api.path.exists() and (work / "data/pki/ca.crt").exists())
        for node, address in NODES.items():
            add_node(api, node, address)
            token = ["create", "token", "sluice-agent", "--audience=sluice-operator", "--bound-object-kind=Node"]
            (work / node).write_text(run(kubectl, "-n", "sluice-system", *token, f"--bound-object-name={node}"))
            agent = inside(f"{CLUSTER}.{node}", binaries / "sluice-agent", f"--node={node}", f"--token-file={work / node}")
            agent += ["--operator=172.30.0.10:9443", f"--ca={work}/data/pki/ca.crt", f"--state={work}/state-{node}"]
            processes[node] = start(stack, work / f"{node}.log", [*agent, f"--bpffs={work}/bpf/{node}"])
        run("ip", "-n", HUB, "route", "add", str(POOL), "via", NODES["node-a"])
        yield api, processes


def add_node(api: Api, node: str, address: str) -> None:
    status = {"addresses": [{"type": "InternalIP", "address": address}]}
    api.call("POST", "/api/v1/nodes", {"metadata": {"name": node}, "status": status})
    script = f"""ip netns add {CLUSTER}.{node}
        ip -n {HUB} link add {node} up master br0 type veth peer name eth0 netns {CLUSTER}.{node}
        nsenter --net=/run/netns/{HUB} ethtool -K {node} tx off gro on
        nsenter --net=/run/netns/{CLUSTER}.{node} sh -ec 'ip link set lo up; ip link set eth0 up
            ip address add {address}/24 dev eth0; ip route add default via 172.30.0.10'"""
    run("sh", "-ec", script)


def hub_socket(family: int, kind: int, protocol: int = 0) -> socket.socket:
    """Returns a non-blocking socket in the namespace that connects the nodes."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net") as home, open(f"/run/netns/{HUB}") as hub:
        if libc.setns(hub.fileno(), 0):
            raise OSError(ctypes.get_errno(), "setns")
        try:
            return socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol)
        finally:
            libc.setns(home.fileno(), 0)


def received(source: socket.socket) -> Iterator[bytes]:
    with contextlib.suppress(BlockingIOError):
        while True:
            yield source.recv(128)


def wait_served(numbers: range) -> None:
    """The operator assigns the pool's addresses in order."""
    silent = {POOL[number].packed for number in numbers}
    with hub_socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as icmp:

        def ping() -> bool:
            silent.difference_update(packet[12:16] for packet in received(icmp) if packet[20] == 0)
            for vip in sorted(silent)[:200]:
                icmp.sendto(b"\x08\x00\xf7\xff\x00\x00\x00\x00", (socket.inet_ntoa(vip), 0))
            return not silent

        wait(f"{len(numbers)} Services are served", ping)


def move_endpoint(api: Api, node: str) -> float:
    """Returns the milliseconds from the API server's answer to the first tunnelled SYN."""
    vip = POOL[1]
    with hub_socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
        wire.bind((node, 3))
        api.call("PATCH", f"{SLICES}/moving", endpoints(node))
        begun = time.monotonic()
        while time.monotonic() < begun + PATIENCE:
            with hub_socket(socket.AF_INET, socket.SOCK_STREAM) as client:
                client.connect_ex((str(vip), 80))
                time.sleep(0.01)
                flow = vip.packed + client.getsockname()[1].to_bytes(2, "big")
            if any(frame[23] == socket.IPPROTO_IPIP and frame[50:56] == flow for frame in received(wire)):
                return round((time.monotonic() - begun) * 1000)
    sys.exit(f"timed out waiting until {node} gets connections")


def memory(pid: int) -> dict[str, int]:
    """Returns the peak resident memory and the memory of the open BPF maps, in MiB."""

    def fields(path: Path) -> dict[str, str]:
        with contextlib.suppress(OSError):
            return {line.split(":")[0]: line.split()[1] for line in path.read_text().splitlines() if line.split()[1:]}
        return {}

    files = map(fields, Path(f"/proc/{pid}/fdinfo").iterdir())
    maps = {info["map_id"]: int(info["memlock"]) for info in files if "map_type" in info}
    return {"peakResident": int(fields(Path(f"/proc/{pid}/status"))["VmHWM"]) >> 10, "maps": sum(maps.values()) >> 20}


def idle_cpu(processes: dict[str, int]) -> dict[str, float]:
    """Returns the percentage of a core that each process uses while nothing changes."""

    def nanoseconds(pid: int) -> int:
        """Reads the process's CPU clock, which includes threads that have ended."""
        clock = ctypes.c_int()
        if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
            raise OSError(error, f"cannot read the CPU clock of process {pid}")
        return time.clock_gettime_ns(clock.value)

    time.sleep(SETTLE_SECONDS)
    before = {name: nanoseconds(pid) for name, pid in processes.items()}
    time.sleep(IDLE_SECONDS)
    return {name: round((nanoseconds(pid) - before[name]) / IDLE_SECONDS / 1e7, 2) for name, pid in processes.items()}


def measure(api: Api, total: int, burst: int) -> dict[str, object]:
    api.add_service("moving", "Local")
    wait_served(range(1, 2))
    first = total - burst + 1
    print(f"creating {first - 1} Services", file=sys.stderr)
    api.add_services(range(2, first))
    wait_served(range(2, first))

    def are_ready() -> bool:
        time.sleep(3)
        services = api.call("GET", "/api/v1/namespaces/default/services")["items"]
        conditions = [one for service in services for one in service["status"].get("conditions", [])]
        return [one["status"] for one in conditions].count("True") == first - 1

    print("waiting until they are Ready", file=sys.stderr)
    wait("all Services are Ready", are_ready)
    targets = iter(["node-c", "node-b"] * PATIENCE)

    def move() -> float:
        time.sleep(0.5)
        return move_endpoint(api, next(targets))

    def add_burst() -> tuple[float, float]:
        begun = time.monotonic()
        api.add_services(range(first, total + 1))
        created = time.monotonic()
        wait_served(range(first, total + 1))
        return round(created - begun, 1), round(time.monotonic() - begun, 1)

    quiet, busy = [move() for _ in range(6)], []
    with ThreadPoolExecutor(1) as pool:
        added = pool.submit(add_burst)
        while not added.done():
            busy.append(move())
    changes = {"quiet": quiet, "duringBurst": busy}
    return {
        "services": total,
        "burst": dict(zip(("createdSeconds", "servedSeconds"), added.result(), strict=True)) | {"services": burst},
        "endpointChangeMs": {name: {"median": statistics.median(ms), "max": max(ms)} for name, ms in changes.items()},
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory with sluice-operator and sluice-agent")
    parser.add_argument("--services", type=int, default=2000, help="the number of Services at the end")
    parser.add_argument("--burst", type=int, default=200, help="how many of them are created at once at the end")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as work, cluster(arguments.binaries.resolve(), Path(work)) as (api, processes):
        result = measure(api, arguments.services, arguments.burst)
        result["idleCpuPercent"] = idle_cpu(processes)
        print(json.dumps(result | {"memoryMiB": {name: memory(pid) for name, pid in processes.items()}}, indent=2))


if __name__ == "__main__":
    main()
