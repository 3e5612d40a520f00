#!/usr/bin/env python3
"""Runs the release suites whose inputs have changed since their last pass.

Usage: make test-release [SUITES='NAME...']    run all suites, or only these
       make test-release SUITES=--status       show which suites have passed with the inputs of the last commit

Make starts this script through .ci/in-copy, so later edits and other checkouts cannot affect a run.
release_suites.py lists the suites and their inputs.
The records and logs are in $SLUICE_CACHE/release. Delete that directory to start again.
"""

import functools
import hashlib
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from release_suites import ROUNDS, SUITES, Suite, pathspecs

# With one of these variables, a suite could pass without testing everything.
NARROWING = re.compile(
    r"MAKEFLAGS|TESTS|EVENTS|NODES|DELAY|ONLY|CNI|FORMER|PREBUILT|SIMULATION|PROFILE|REGISTRY|TAG"
    r"|NEXTEST_.*|SLUICE_(?!CACHE|KUBERNETES).*"
)
PASS_LINE = re.compile(r" +(?:PASS|LEAK) \[.*\] (?:\(.*\) )?(\S+ \S+)\n")
USER_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
RECORDS = Path(os.environ.get("SLUICE_CACHE") or USER_CACHE / "sluice") / "release"
interrupted = threading.Event()


def output(*command: str) -> str:
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE).stdout.rstrip()


def list_files(commit: str, paths: tuple[str, ...]) -> str:
    """Returns a line with the mode, the hash and the name of each file of the commit that the pathspecs select."""
    if not paths:
        return ""
    empty_tree = output("git", "hash-object", "-t", "tree", os.devnull)
    return output("git", "diff-tree", "-r", empty_tree, commit, "--", *paths)


@functools.cache
def input_hash(suite: Suite) -> str:
    inputs = [suite.arguments, list_files("HEAD", pathspecs(suite)), list_files("HEAD", suite.pages)]
    return hashlib.sha256("\n".join(inputs).encode()).hexdigest()[:16]


def record_file(suite: Suite, extension: str) -> Path:
    return RECORDS / suite.name / f"{input_hash(suite)}.{extension}"


def stream(command: list[str], on_line: Callable[[str], object]) -> bool:
    """Runs a command, and passes each line of its output to `on_line`. Returns whether it succeeded."""
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
    ) as process:
        for line in process.stdout or []:
            on_line(line)
    return process.returncode == 0


def passed_tests(suite: Suite) -> set[str]:
    file = record_file(suite, "tests")
    return set(file.read_text().splitlines()) if file.exists() else set()


def run_pending_tests(suite: Suite, arguments: list[str]) -> bool:
    """Replaces `cargo nextest run` in a suite. Skips the tests that have passed with the same inputs."""
    listing = json.loads(output("cargo", "nextest", "list", "--message-format=json", *arguments))
    selected = {
        f"{binary} {name}"
        for binary, tests in listing["rust-suites"].items()
        for name, test in tests["testcases"].items()
        if test["filter-match"]["status"] == "matches"
    }
    pending = selected - passed_tests(suite)
    if suite.name == "full":
        # `upgrade` runs these tests with the previous release's programs, which covers more.
        pending -= passed_tests(SUITES["upgrade"])
    print(f"{len(selected) - len(pending)} of {len(selected)} tests have already passed with these inputs", flush=True)
    if not pending:
        return bool(selected)
    filters = ["--filterset=binary_id(={}) & test(={})".format(*test.split()) for test in pending]
    with record_file(suite, "tests").open("a", buffering=1) as passed:

        def record(line: str) -> None:
            print(line, end="", flush=True)
            if match := PASS_LINE.fullmatch(line):
                print(match[1], file=passed)

        return stream(["cargo", "nextest", "run", "--color=never", "--status-level=pass", *arguments, *filters], record)


def announce(message: str) -> None:
    """Prints a line with one write, so that the lines of suites that run side by side stay apart."""
    print(f"==> {message}\n", end="", flush=True)


def run_suite(suite: Suite) -> None:
    """Runs a suite, and records a pass."""
    # A second attempt with the same inputs meets the same random history.
    seed = int(input_hash(suite)[:7], 16)
    command = ["make", *suite.arguments.format(seed=seed).split()]
    if suite.has_low_priority:
        command = ["nice", "-n", "19", *command]
    nextest = shlex.join([os.path.abspath(__file__), "--nextest", suite.name])
    log_file = record_file(suite, "log")
    log_file.parent.mkdir(parents=True, exist_ok=True)
    announce(shlex.join(command))
    start = time.monotonic()
    with log_file.open("a", buffering=1) as log:

        def show(line: str) -> None:
            log.write(line)
            print(f"{suite.name} | {line}", end="", flush=True)

        has_passed = stream([*command, f"NEXTEST={nextest}"], show)
    minutes = (time.monotonic() - start) / 60
    announce(f"{suite.name} has {'passed' if has_passed else 'failed'} after {minutes:.1f} min")
    if has_passed:
        commit = output("git", "rev-parse", "--short=8", "HEAD")
        record_file(suite, "passed").write_text(f"{commit}, {time.strftime('%F %R')}, {minutes:.1f} min")


def has_passed(suite: Suite) -> bool:
    return record_file(suite, "passed").exists()


def describe_status(suite: Suite) -> str:
    if has_passed(suite):
        return f"passed ({record_file(suite, 'passed').read_text()})"
    if record_file(suite, "log").exists():
        return f"failed or unfinished; the log is {record_file(suite, 'log')}"
    earlier_passes = list((RECORDS / suite.name).glob("*.passed"))
    if not earlier_passes:
        return "not run"
    latest = max(earlier_passes, key=os.path.getmtime)
    return f"not run since its inputs changed (last pass: {latest.read_text()})"


def print_status() -> None:
    for suite in SUITES.values():
        print(f"{suite.name:13} {describe_status(suite)}")


def run_round(suites: tuple[Suite, ...], wanted: list[Suite]) -> None:
    pending = [suite for suite in suites if suite in wanted and not has_passed(suite)]
    with ThreadPoolExecutor() as threads:
        runs = [threads.submit(run_suite, suite) for suite in pending]
    for run in runs:
        run.result()


def run_suites(names: list[str]) -> bool:
    """Runs every suite even after a failure, so that one run reports all problems."""
    if unknown := set(names) - set(SUITES):
        sys.exit(f"test-release: no suite is named {min(unknown)}; choose from: {' '.join(SUITES)}")
    if changes := output("git", "status", "--short"):
        sys.exit(f"test-release: a pass is recorded for committed files, so commit or stash these changes:\n{changes}")
    for variable in filter(NARROWING.fullmatch, list(os.environ)):
        del os.environ[variable]
    wanted = [SUITES[name] for name in names or SUITES]
    start = time.monotonic()
    for suites in ROUNDS:
        if not interrupted.is_set():
            run_round(suites, wanted)
    print_status()
    print(f"This run took {(time.monotonic() - start) / 60:.1f} min.")
    return all(map(has_passed, wanted))


if __name__ == "__main__":
    # Ctrl-C reaches the suites too. They need their output pipes while they stop their tests.
    signal.signal(signal.SIGINT, lambda *_: interrupted.set())
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    match sys.argv[1:]:
        case ["--help" | "-h"]:
            print(__doc__)
        case arguments if "--status" in arguments:
            print_status()
            if output("git", "status", "--short"):
                print("This is the status of the last commit. The checkout has changes that no suite has tested.")
        case ["--nextest", name, *arguments]:
            sys.exit(not run_pending_tests(SUITES[name], arguments))
        case names:
            sys.exit(not run_suites(names))
