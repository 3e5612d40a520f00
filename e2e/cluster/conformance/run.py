#!/usr/bin/env python3
"""Runs the LoadBalancers tests of the Kubernetes e2e suite against Sluice, and prints one line for each test.

See docs/development/test-suites.md.
"""
import argparse
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
SUITE = re.compile(r"\[(sig-network|sluice)\] LoadBalancers")
# Part of a test's name, and the reason why that test is not run.
SKIPS = {"cleanup finalizer": "Sluice sets no finalizers"}
# These tests take 16 minutes each, so they start first.
LONGEST = "during rolling update"


@dataclass
class Cluster:
    name: str
    kubeconfig: str
    kubectl: str
    nodes: int


@dataclass
class Result:
    test: str
    state: str
    seconds: float = 0
    detail: str = ""

    def __str__(self) -> str:
        detail = f"  ({self.detail})" if self.detail else ""
        return f"{self.state}  {self.seconds:4.0f} s  {title(self.test)}{detail}"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="directory with sluice-operator and sluice-agent")
    parser.add_argument("--chart", type=Path, default=HERE.parents[2] / "charts/sluice")
    parser.add_argument("--focus", type=re.compile, default="", metavar="REGEX", help="run only the matching tests")
    parser.add_argument("--dual-stack", action="store_true", help="give the cluster IPv6 as its second family")
    parser.add_argument("--proxy-mode", choices=["iptables", "nftables", "none"], default="iptables", help="of kube-proxy")
    parser.add_argument("--cni", choices=["ptp", "overlay", "cilium"], default="ptp", help="see e2e/cluster/README.md")
    parser.add_argument("--jobs", type=int, default=6, help="tests that run at the same time (default: 6)")
    parser.add_argument("--timeout", type=int, default=30, metavar="MINUTES", help="for each test (default: 30)")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="default: a new temporary directory")
    arguments = parser.parse_args()
    if arguments.jobs < 1 or arguments.timeout < 1:
        parser.error("--jobs and --timeout must be at least 1")
    return arguments


def title(test: str) -> str:
    """Returns the name without the labels that follow the group."""
    return re.sub(r" +\[[^]]*\]", "", test).strip()


def output(command: list[str | Path]) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def read_report(report: Path) -> dict[str, Any]:
    """Returns the tests of a Ginkgo report by name."""
    specs = json.loads(report.read_text(encoding="utf-8"))[0]["SpecReports"]
    return {
        " ".join(filter(None, [*(spec["ContainerHierarchyTexts"] or []), spec["LeafNodeText"]])): spec
        for spec in specs
        if spec["LeafNodeType"] == "It"
    }


def list_tests(suite: Path) -> list[str]:
    with tempfile.TemporaryDirectory() as scratch:
        report = Path(scratch, "report.json")
        dry_run = ["--ginkgo.dry-run", "--ginkgo.focus=LoadBalancers", f"--ginkgo.json-report={report}"]
        output(["unshare", "--net", suite / "e2e.test", "--kubeconfig=/dev/null", "--provider=skeleton", *dry_run])
        return sorted(filter(SUITE.match, read_report(report)), key=lambda test: (LONGEST not in test, test))


def reason_to_skip(test: str, dual_stack: bool) -> str:
    if "dual-stack" in test and not dual_stack:
        return "needs --dual-stack"
    return next((reason for part, reason in SKIPS.items() if part in test), "")


def start_cluster(name: str, suite: Path, arguments: argparse.Namespace) -> Cluster:
    options = ["--owner", str(os.getpid()), "--proxy-mode", arguments.proxy_mode, "--cni", arguments.cni]
    options += ["--dual-stack"] if arguments.dual_stack else []
    command = [HERE / "up.sh", arguments.programs, arguments.chart, suite / "agnhost.tar", *options]
    facts = dict(line.split("=", 1) for line in output(command).splitlines())
    # The suite runs in the client's namespace, where the printed kubeconfig's loopback port does not exist.
    kubeconfig = Path(facts["KUBECONFIG"]).with_name("admin.kubeconfig")
    return Cluster(name, str(kubeconfig), facts["KUBECTL"], int(facts["NODES"]))


def run_test(test: str, suite: Path, cluster: Cluster, logs: Path, minutes: int) -> Result:
    """Runs one test as a process of its own in the client's namespace."""
    log = logs / (re.sub(r"\W+", "-", title(test)).strip("-") + ".log")
    started = time.monotonic()
    with tempfile.TemporaryDirectory() as home, log.open("w") as file:
        report = Path(home, "report.json")
        command = [
            *["nsenter", f"--net=/run/netns/{cluster.name}.client", str(suite / "e2e.test")],
            *[f"--kubeconfig={cluster.kubeconfig}", f"--kubectl-path={cluster.kubectl}"],
            *["--provider=skeleton", f"--num-nodes={cluster.nodes}"],
            *[f"--ginkgo.focus={re.escape(test)}$", f"--ginkgo.timeout={minutes}m", f"--ginkgo.json-report={report}"],
            *["--ginkgo.v", "--ginkgo.no-color", "--ginkgo.silence-skips"],
        ]
        # The caller's proxies and credentials must not reach the suite.
        environment = {"PATH": os.environ["PATH"], "HOME": home, "KUBE_TEST_REPO_LIST": str(HERE / "registries.yaml")}
        code = subprocess.run(command, env=environment, stdout=file, stderr=file, cwd=home, check=False).returncode
        spec: dict[str, Any] = read_report(report)[test] if report.exists() else {"State": "crashed"}
    seconds = time.monotonic() - started
    message = spec.get("Failure", {}).get("Message", "").strip().split("\n")[0]
    if code == 0 and spec["State"] == "passed":
        return Result(test, "PASS", seconds)
    # A test that skips itself fails too, because the cluster is meant to meet every precondition.
    return Result(test, "FAIL", seconds, f"{spec['State']}: {message or f'exit code {code}'}")


def save_sluice_logs(logs: Path) -> None:
    pods = ["--namespace=sluice-system", "--selector=app.kubernetes.io/name=sluice"]
    command = [str(HERE.parent / "k"), "logs", *pods, "--prefix", "--tail=-1", "--request-timeout=20s"]
    with (logs / "sluice.log").open("w") as file:
        subprocess.run(command, stdout=file, stderr=file, check=False)


def run_tests(tests: list[str], suite: Path, arguments: argparse.Namespace) -> list[Result]:
    name = os.environ.setdefault("CLUSTER", f"conformance-{os.getpid()}")
    logs = arguments.logs or Path(tempfile.mkdtemp(prefix="sluice-conformance-"))
    logs.mkdir(parents=True, exist_ok=True)
    print(f"logs are in {logs}", file=sys.stderr)
    results = []
    pool = ThreadPoolExecutor(arguments.jobs)
    try:
        cluster = start_cluster(name, suite, arguments)
        running = [pool.submit(run_test, test, suite, cluster, logs, arguments.timeout) for test in tests]
        for finished in as_completed(running):
            results.append(finished.result())
            print(results[-1], flush=True)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
        save_sluice_logs(logs)
        # This also ends the tests that still run after an interrupt.
        subprocess.run([HERE.parent / "down.sh"], check=True)
    return results


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    suite = Path(output([HERE / "build.sh"]))
    tests = [test for test in list_tests(suite) if arguments.focus.search(title(test))]
    if not tests:
        sys.exit(f"no test matches {arguments.focus.pattern!r}")
    reasons = {test: reason_to_skip(test, arguments.dual_stack) for test in tests}
    results = [Result(test, "SKIP", detail=reason) for test, reason in reasons.items() if reason]
    for result in results:
        print(result, flush=True)
    if to_run := [test for test, reason in reasons.items() if not reason]:
        results += run_tests(to_run, suite, arguments)
    states = Counter(result.state for result in results)
    print(f"{states['PASS']} passed, {states['FAIL']} failed, {states['SKIP']} skipped")
    return 1 if states["FAIL"] else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
