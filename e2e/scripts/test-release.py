#!/usr/bin/env python3
"""Runs the release suites that have not passed on this commit, the quickest first.

Usage: make test-release [SUITES='NAME...']    run all suites, or only these
       make test-release SUITES=--status       show the commit on which each suite has passed

Make starts this script through .ci/in-copy, so later edits and other checkouts cannot affect a run.
The records and logs are in $SLUICE_CACHE/release/COMMIT. Delete that directory to start again.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

# The arguments of make for each suite. The seed depends on the commit, so that a second attempt meets the same history.
SUITES = {
    "chaos": "test-chaos SEEDS={seed} SHRINK=0",
    "apps": "test-apps",
    "upgrade": "test-upgrade",
    "kernel-6.1": "test-kernels KERNELS=6.1",
    "kernel-6.12": "test-kernels KERNELS=6.12",
    "cni": "test-cni",
    "dist": "test-dist",
    # test-dist has tested the Dockerfile.
    "full": "test-full TEST_DOCKERFILE=",
}
# With one of these variables, a suite could pass without testing everything.
NARROWING = re.compile(
    r"MAKEFLAGS|TESTS|EVENTS|NODES|DELAY|ONLY|CNI|FORMER|PREBUILT|REGISTRY|TAG|NEXTEST_.*|SLUICE_(?!CACHE|KUBERNETES).*"
)
PASS_LINE = re.compile(r" +(?:PASS|LEAK) \[.*\] (?:\(.*\) )?(\S+ \S+)\n")
USER_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
RECORDS = Path(os.environ.get("SLUICE_CACHE") or USER_CACHE / "sluice") / "release"


def output(*command: str) -> str:
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE).stdout.rstrip()


def stream(command: list[str], on_line: Callable[[str], object]) -> bool:
    """Runs a command, and passes each line of its output to `on_line` and the terminal. Returns whether it succeeded."""
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
    # Ctrl-C reaches the command too. It needs its output pipe while it stops its tests.
    previous = signal.signal(signal.SIGINT, signal.SIG_IGN)
    for line in process.stdout or []:
        on_line(line)
        print(line, end="", flush=True)
    signal.signal(signal.SIGINT, previous)
    return process.wait() == 0


def run_pending_tests(commit: str, suite: str, *arguments: str) -> bool:
    """Replaces `cargo nextest run` in a suite. Skips the tests that have passed in this suite or in an earlier one."""
    listing = json.loads(output("cargo", "nextest", "list", "--message-format=json", *arguments))
    selected = {
        f"{binary} {name}"
        for binary, tests in listing["rust-suites"].items()
        for name, test in tests["testcases"].items()
        if test["filter-match"]["status"] == "matches"
    }
    files = [RECORDS / commit / f"{name}.tests" for name in list(SUITES)[: list(SUITES).index(suite) + 1]]
    pending = selected.difference(*(file.read_text().splitlines() for file in files if file.exists()))
    print(f"{len(selected) - len(pending)} of {len(selected)} tests have already passed on this commit", flush=True)
    if not pending:
        return bool(selected)
    filters = ["--filterset=binary_id(={}) & test(={})".format(*test.split()) for test in pending]
    with files[-1].open("a", buffering=1) as passed:

        def record(line: str) -> None:
            if found := PASS_LINE.fullmatch(line):
                print(found[1], file=passed)

        return stream(["cargo", "nextest", "run", "--color=never", "--status-level=pass", *arguments, *filters], record)


def run_suite(commit: str, suite: str) -> bool:
    record, log_file = (RECORDS / commit / f"{suite}.{extension}" for extension in ("passed", "log"))
    if record.exists():
        return True
    command = ["make", *SUITES[suite].format(seed=int(commit[:7], 16)).split()]
    nextest = shlex.join([os.path.abspath(__file__), "--nextest", commit, suite])
    print(f"==> {shlex.join(command)}", flush=True)
    start = time.monotonic()
    with log_file.open("a", buffering=1) as log:
        if not stream([*command, f"NEXTEST={nextest}"], log.write):
            print(f"==> {suite} has not passed; `make test-release` resumes there. The log is {log_file}")
            return False
    record.write_text(f"{time.strftime('%F %R')}, last run {(time.monotonic() - start) / 60:.1f} min")
    return True


def print_status() -> None:
    """Prints each suite's latest pass in this commit's history."""
    history = output("git", "rev-list", "HEAD").split()
    for suite in SUITES:
        status = "not passed"
        for commit in history:
            if (record := RECORDS / commit / f"{suite}.passed").exists():
                which = "this" if commit == history[0] else "the earlier"
                status = f"passed on {which} commit {commit[:8]} ({record.read_text()})"
                break
        if status.startswith("passed on the earlier") and (RECORDS / history[0] / f"{suite}.log").exists():
            status = f"failed or unfinished on this commit; {status}"
        print(f"{suite:12} {status}")


def run_suites(wanted: list[str]) -> bool:
    if unknown := set(wanted) - set(SUITES):
        sys.exit(f"test-release: no suite is named {min(unknown)}; choose from: {' '.join(SUITES)}")
    commit = output("git", "rev-parse", "HEAD")
    if changes := output("git", "status", "--short"):
        sys.exit(f"test-release: a pass is recorded for a commit, so commit or stash these changes:\n{changes}")
    for name in filter(NARROWING.fullmatch, list(os.environ)):
        del os.environ[name]
    (RECORDS / commit).mkdir(parents=True, exist_ok=True)
    has_passed = all(run_suite(commit, suite) for suite in SUITES if suite in (wanted or SUITES))
    print_status()
    return has_passed


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    match sys.argv[1:]:
        case ["--help" | "-h"]:
            print(__doc__)
        case ["--status", *_]:
            print_status()
        case ["--nextest", *rest]:
            sys.exit(not run_pending_tests(*rest))
        case suites:
            sys.exit(not run_suites(suites))
