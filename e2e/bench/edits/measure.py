#!/usr/bin/env python3
"""Measures the CPU time of starts, edits and commands at three sizes. Prints Markdown. Needs root."""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True

import inputs
from server import Cost, Server, arrives, frame_from, run, set_up_network, wait_for_drop

EDITS = 5
MAX_FILTERS_PER_NODE = 64
# The block list holds 100,000.
BLOCKS = (990, 9_900, 99_000)
# A node has room for 64 rings of the default size, so it rejects most of the last size.
LOAD_BALANCERS = (2, 20, 200)
CAPTURED_PACKETS = (1_000, 10_000, 100_000)
BAD_PREFIXES = (600, 6_000, 60_000)
BEGIN_MARK = "<!-- measured: from here on written by `make bench-edits` -->\n"
END_MARK = "<!-- measured: to here -->\n"

type Steps = Iterator[tuple[str, Cost]]


@dataclass(frozen=True)
class Scenario:
    name: str
    sizes: tuple[int, int, int]
    steps: Callable[[Server, int], Steps]


def marked(number: int) -> str:
    return f"198.51.100.{2 * number + 1}"


def median(costs: list[Cost]) -> Cost:
    return sorted(costs, key=lambda cost: cost.cpu_seconds)[len(costs) // 2]


def expect_arrival(source: str) -> None:
    if not arrives(source):
        raise SystemExit(f"the server drops {source} without a rule")


def block_file(server: Server, count: int) -> Path:
    path = server.directory / "blocks.txt"
    path.write_text("\n".join(inputs.networks(count, 32)) + "\n")
    return path


def policy_steps(kind: inputs.Input, server: Server, size: int) -> Steps:
    def edit(number: int) -> None:
        expect_arrival(marked(number))
        server.write(kind.files(size, f"{marked(number)}/32"))
        wait_for_drop(marked(number))

    server.write(kind.files(size, f"{marked(0)}/32"))
    last = marked(EDITS)
    listed = block_file(server, 2_000)
    with server.powered():
        expect_arrival(marked(0))
        with server.started() as process:
            wait_for_drop(marked(0))
            yield "first start", process.cost_when_idle()
            yield "edit of one line", median([process.cost_of(partial(edit, number + 1)) for number in range(EDITS)])
            yield "new filter", process.cost_of(lambda: server.apply(lambda: server.write(inputs.EXTRA_FILTER)))
            yield "deleted filter", process.cost_of(lambda: server.apply((server.policies / "extra.yaml").unlink))
            yield "`status`", server.ask("status")
            yield "`nodes`", server.ask("nodes")
            yield "`why`", server.ask("why", last)
            yield "`get counters`", server.ask("get", "counters")
            yield "2,000 blocks from a file", process.cost_of(lambda: server.ask("block", "--file", listed))
            server.ask("unblock", "--file", listed)
        with server.started() as process:
            yield "restart", process.cost_when_idle()
    with server.powered(), server.started() as process:
        wait_for_drop(last)
        yield "boot", process.cost_when_idle()

    packet = f"ip src={last} / udp dport=5000"
    tests = server.directory / "tests.yaml"
    tests.write_text(f"tests:\n- {{name: marked, packet: '{packet}', expect: {{verdict: Drop}}}}\n")
    yield "`lint`", server.read("lint", exit_codes=(0, 1))
    # It compiles all filters for one node.
    is_rejected = kind.name == "filters" and size > MAX_FILTERS_PER_NODE
    yield "`compile`", server.read("compile", exit_codes=(1,) if is_rejected else (0,))
    yield "`explain`", server.read("explain", packet)
    yield "`test`", server.read("test", tests)
    if kind.nftables:
        script = server.directory / "rules.nft"
        script.write_text(kind.nftables(size, f"{last}/32"))
        yield "`nft -f`", run("nft", "-f", script)
        run("nft", "flush", "ruleset")


def block_steps(server: Server, size: int) -> Steps:
    def block(*arguments: str | Path) -> Cost:
        return server.ask("block", "--for", "1d", "--reason", "fail2ban sshd", *arguments)

    def block_one(number: int) -> None:
        expect_arrival(marked(number))
        commands.append(block(marked(number)))
        wait_for_drop(marked(number))

    commands: list[Cost] = []
    listed = block_file(server, size)
    with server.powered(), server.started() as process:
        yield "all from a file", process.cost_of(lambda: block("--file", listed))
        yield "one more", median([process.cost_of(partial(block_one, number)) for number in range(EDITS)])
        yield "`block`", median(commands)
        yield "one fewer", process.cost_of(lambda: commands.append(server.ask("unblock", marked(0))))
        yield "`unblock`", commands[-1]
        yield "`blocked`", server.ask("blocked")


def balancer_steps(server: Server, size: int) -> Steps:
    def set_weight(weight: int) -> None:
        server.apply(lambda: server.write(inputs.load_balancers(size, weight)))

    server.write(inputs.load_balancers(size, 1))
    with server.powered():
        with server.started() as process:
            yield "first start", process.cost_when_idle()
            yield "edit of one weight", median([process.cost_of(partial(set_weight, 2 + edit)) for edit in range(EDITS)])
            yield "`status`", server.ask("status", exit_codes=(0, 1))
            yield "`check`", server.ask("check", exit_codes=(0, 1))
            yield "`rollout status`", server.ask("rollout", "status")
            yield "`mitigations`", server.ask("mitigations")
            yield "`top --once`", server.ask("top", "--once")
        with server.started() as process:
            yield "restart", process.cost_when_idle()
    yield "`lint`", server.read("lint", exit_codes=(0, 1))


def capture_steps(server: Server, size: int) -> Steps:
    attack = server.directory / "attack.pcap"
    attack.write_bytes(inputs.capture(frame_from(network.removesuffix("/32")) for network in inputs.networks(size, 32)))
    server.write(inputs.many_rules(100, f"{marked(0)}/32"))
    yield "`simulate` with 100 rules", server.read("simulate", "--pcap", attack)
    yield "`pattern`", run(server.program, "pattern", "--attack", attack, exit_codes=(0, 1))


def error_steps(server: Server, size: int) -> Steps:
    server.write(inputs.bad_prefixes(size))
    yield "`lint`", server.read("lint", exit_codes=(1,))


SCENARIOS = [
    *(Scenario(kind.name, kind.sizes, partial(policy_steps, kind)) for kind in inputs.INPUTS),
    Scenario("blocks", BLOCKS, block_steps),
    Scenario("load balancers", LOAD_BALANCERS, balancer_steps),
    Scenario("packets in a capture", CAPTURED_PACKETS, capture_steps),
    Scenario("invalid prefixes", BAD_PREFIXES, error_steps),
]


def cell(cost: Cost) -> str:
    written = "" if cost.written_bytes is None else f" ({cost.written_bytes // 1024:,})"
    return f"{cost.cpu_seconds * 1000:,.0f}{written}"


def table(scenario: Scenario, program: Path) -> str:
    cells: dict[str, list[str]] = {}
    for size in scenario.sizes:
        with tempfile.TemporaryDirectory() as directory:
            for step, cost in scenario.steps(Server(program, Path(directory)), size):
                print(f"{size:,} {scenario.name}: {step}: {cell(cost)}", file=sys.stderr)
                cells.setdefault(step, []).append(cell(cost))
    rows = [[scenario.name, *(f"{size:,}" for size in scenario.sizes)], ["---", *["---:"] * len(scenario.sizes)]]
    rows += [[step, *of_step] for step, of_step in cells.items()]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def conditions(program: Path) -> str:
    version = subprocess.check_output([program, "--version"], text=True).split()[1]
    kernel = os.uname().release.partition("-")[0]
    return f"Sluice {version}, {program.parent.name} build, Linux {kernel}, {os.process_cpu_count()} CPUs.\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with kubectl-sluice")
    parser.add_argument("--only", choices=[scenario.name for scenario in SCENARIOS], action="append", help="a table")
    parser.add_argument("--write", type=Path, metavar="PAGE", help="replace the results in this page")
    arguments = parser.parse_args()
    program = arguments.programs.resolve() / "kubectl-sluice"

    os.unshare(os.CLONE_NEWNET | os.CLONE_NEWNS)
    run("mount", "--make-rprivate", "/")
    run("mount", "--types", "sysfs", "sysfs", "/sys")
    set_up_network()
    chosen = [scenario for scenario in SCENARIOS if not arguments.only or scenario.name in arguments.only]
    results = "\n".join([conditions(program), *(table(scenario, program) for scenario in chosen)])
    print(results)
    if arguments.write:
        before, rest = arguments.write.read_text().split(BEGIN_MARK)
        _, after = rest.split(END_MARK)
        arguments.write.write_text(f"{before}{BEGIN_MARK}\n{results}\n{END_MARK}{after}")


if __name__ == "__main__":
    main()
