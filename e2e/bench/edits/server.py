"""Runs `kubectl sluice standalone` on one end of a veth pair, and measures what its work costs."""

import resource
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

ADDRESS = "192.0.2.2"
MAC = "02:00:00:00:00:02"
PORT = 5000
PATIENCE_SECONDS = 120
# The process has finished its work when it uses at most this share of a core for the time of a window.
IDLE_SHARE = 0.03
IDLE_WINDOW_SECONDS = 0.5
# The kernel's clock of a process's CPU time, as clock_getcpuclockid(3) computes it.
CPUCLOCK_SCHED = 2


@dataclass(frozen=True)
class Cost:
    cpu_seconds: float
    # None for a command that stores nothing.
    written_bytes: int | None = None


def set_up_network() -> None:
    """The caller must have its own network namespace."""
    commands = f"""link set lo up
        link add eth0 address {MAC} up type veth peer name client0
        link set client0 up
        address add {ADDRESS}/24 dev eth0
        route add default via 192.0.2.1
    """
    subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)


def frame_from(source: str) -> bytes:
    addresses = socket.inet_aton(source) + socket.inet_aton(ADDRESS)
    start = struct.pack("!BBHIBB", 0x45, 0, 28, 0, 64, socket.IPPROTO_UDP)
    checksum = -int.from_bytes(start + addresses) % 0xFFFF
    ethernet = bytes.fromhex(MAC.replace(":", "") + "020000000007" + "0800")
    return ethernet + start + checksum.to_bytes(2) + addresses + struct.pack("!HHHH", 40000, PORT, 8, 0)


def arrives(source: str) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as receiver, socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
        receiver.bind((ADDRESS, PORT))
        receiver.settimeout(0.1)
        sender.sendto(frame_from(source), ("client0", 0))
        try:
            receiver.recv(1)
        except TimeoutError:
            return False
        return True


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.02)


def wait_for_drop(source: str) -> None:
    wait_until(f"the server drops {source}", lambda: not arrives(source))


def has_program() -> bool:
    return "xdp" in subprocess.check_output(["ip", "link", "show", "eth0"], text=True)


def run(*command: str | Path, exit_codes: tuple[int, ...] = (0,)) -> Cost:
    """Returns the command's own cost."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE_SECONDS)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if done.returncode not in exit_codes:
        raise SystemExit(f"{command} has exited with {done.returncode}: {done.stderr[:2000]}{done.stdout[:2000]}")
    return Cost(after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)


class Process:
    """A running operator with its agent."""

    def __init__(self, pid: int) -> None:
        self.pid = pid

    def cost_when_idle(self) -> Cost:
        """Waits until the process is idle. Returns its cost since its start."""
        wait_until("the process is idle", self.stays_idle)
        return self.cost()

    def stays_idle(self) -> bool:
        before = self.cost()
        time.sleep(IDLE_WINDOW_SECONDS)
        return self.cost().cpu_seconds - before.cpu_seconds <= IDLE_SHARE * IDLE_WINDOW_SECONDS

    def cost(self) -> Cost:
        counters = dict(line.split(": ") for line in Path(f"/proc/{self.pid}/io").read_text().splitlines())
        return Cost(time.clock_gettime(~self.pid << 3 | CPUCLOCK_SCHED), int(counters["wchar"]))

    def cost_of(self, action: Callable[[], object]) -> Cost:
        before = self.cost_when_idle()
        action()
        after = self.cost_when_idle()
        return Cost(after.cpu_seconds - before.cpu_seconds, (after.written_bytes or 0) - (before.written_bytes or 0))


class Server:
    """The directories of one installation."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program = program
        self.directory = directory
        self.policies = directory / "policies"
        self.policies.mkdir()
        self.bpffs = directory / "bpf"
        self.bpffs.mkdir()

    def write(self, files: dict[str, str]) -> None:
        """Replaces the files that differ, as an editor does."""
        for name, text in files.items():
            path = self.policies / name
            if not path.exists() or path.read_text() != text:
                draft = self.directory / "draft"
                draft.write_text(text)
                draft.rename(path)

    @contextmanager
    def powered(self) -> Iterator[None]:
        """The end removes all programs, as a reboot does."""
        run("mount", "--types", "bpf", "bpf", self.bpffs)
        try:
            yield
        finally:
            run("umount", self.bpffs)
            wait_until("the program is detached", lambda: not has_program())

    @contextmanager
    def started(self) -> Iterator[Process]:
        command: list[str | Path] = [self.program, "standalone", "--policies", self.policies, "--node", "server"]
        command += ["--state", self.directory / "state", "--bpffs", self.bpffs / "sluice"]
        with (self.directory / "log").open("a") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
            try:
                yield Process(process.pid)
            finally:
                process.terminate()

    def applied_plans(self) -> int:
        return (self.directory / "log").read_text().count("plan applied")

    def apply(self, change: Callable[[], object]) -> None:
        """Makes the change, and waits until the agent has applied a new plan."""
        before = self.applied_plans()
        change()
        wait_until("the agent applies a plan", lambda: self.applied_plans() > before)

    def ask(self, *arguments: str | Path, exit_codes: tuple[int, ...] = (0,)) -> Cost:
        """Runs a command that talks to the operator."""
        return run(self.program, *arguments, "--data", self.directory / "state/operator", exit_codes=exit_codes)

    def read(self, *arguments: str | Path, exit_codes: tuple[int, ...] = (0,)) -> Cost:
        """Runs a command that reads the policy files."""
        return run(self.program, *arguments, "--filename", self.policies, exit_codes=exit_codes)
