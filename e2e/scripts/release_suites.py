"""The release suites, and the files on which each one's result depends.

Inputs are git pathspecs. Each list starts from all files and excludes those that the suite cannot read, so a new file counts
until someone decides otherwise. The code of the crates that a suite does not run is excluded too. Cargo's metadata shows which
crates those are.
"""

import functools
import json
import os
import subprocess
from dataclasses import dataclass
from typing import Any

# A build script compiles these crates, so cargo does not know the dependency.
UNDECLARED_DEPENDENCIES = {"sluice-datapath": ["sluice-ebpf"]}
# A crate's manifest counts for every suite, because it can enable features of a shared dependency.
CODE = ("src", "tests", "build.rs")


@dataclass(frozen=True)
class Crates:
    """The crates whose programs or tests a suite starts. It also runs their dependencies."""

    roots: tuple[str, ...]
    # Dependencies that only a command calls which the suite never runs.
    uncalled: tuple[str, ...] = ()


@dataclass(frozen=True)
class Suite:
    name: str
    # The arguments of make. {seed} is a number that depends on the inputs.
    arguments: str
    inputs: tuple[str, ...]
    # None stands for the whole workspace.
    crates: Crates | None = None
    # Pages that `inputs` excludes, but whose commands or policies the suite runs.
    pages: tuple[str, ...] = ()
    # The suite has no deadline, so it takes only the CPU time that the others of its round leave idle.
    has_low_priority: bool = False


@functools.cache
def workspace_crates() -> dict[str, Any]:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    metadata = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    return {package["name"]: package for package in metadata["packages"]}


def dependencies(name: str, crates: Crates) -> list[str]:
    """Returns a crate's dependencies in the workspace. Those of its tests count only for a root."""
    declared = [
        dependency["name"]
        for dependency in workspace_crates()[name]["dependencies"]
        if "path" in dependency and (dependency["kind"] != "dev" or name in crates.roots)
    ]
    return declared + UNDECLARED_DEPENDENCIES.get(name, [])


def crates_that_run(crates: Crates) -> set[str]:
    reached = set[str]()
    pending = list(crates.roots)
    while pending:
        name = pending.pop()
        if name not in reached and name not in crates.uncalled:
            reached.add(name)
            pending += dependencies(name, crates)
    return reached


def pathspecs(suite: Suite) -> tuple[str, ...]:
    """Returns the suite's inputs without the code of the crates that it does not run."""
    if suite.crates is None:
        return suite.inputs
    excluded = []
    for name in workspace_crates().keys() - crates_that_run(suite.crates):
        directory = os.path.dirname(workspace_crates()[name]["manifest_path"])
        excluded += [f":(exclude){os.path.relpath(os.path.join(directory, part))}" for part in CODE]
    return (*suite.inputs, *excluded)


def all_except(*patterns: str) -> tuple[str, ...]:
    return (".", *(f":(exclude,glob){pattern}" for pattern in patterns))


# No test reads these files.
UNTESTED = (
    ".ci/**",
    ".devcontainer/**",
    ".github/**",
    ".gitignore",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "docs/design/**",
    "docs/development/**",
    "docs/performance/**",
    "e2e/**/README.md",
    "e2e/scripts/check-figures.py",
    "e2e/scripts/soak.sh",
)
# The users' pages. `full` runs their commands and compares their tables.
MANUAL = (
    "README.md",
    "charts/*/README.md",
    "docs/*.*",
    "docs/guides/**",
    "docs/install/**",
    "docs/operations/**",
    "docs/reference/**",
)
# The integration tests of the crates other than e2e. Only `full` runs them.
CRATE_TESTS = tuple(
    f"{directory}/**/tests/**" for directory in ("cli", "core", "crds", "node-agent", "operator", "proto", "telemetry")
)
APP_TESTS = "e2e/tests/apps/**"
CLUSTER_TESTS = "e2e/tests/cluster/**"
CNI_TESTS = ("e2e/tests/cluster/service_failures/cni.rs", "e2e/tests/cluster/service_failures/cni/**")
FUZZ_TARGETS = "fuzz/**"
KERNEL_TESTS = "e2e/tests/kernels/**"
PACKAGE_TESTS = "packaging/tests/**"
QEMU_SCRIPTS = "e2e/kernels/**"
RELEASE_SCRIPTS = ("e2e/scripts/release_suites.py", "e2e/scripts/test-release.py")

ONLY_FOR_FULL = (*UNTESTED, *CRATE_TESTS, *RELEASE_SCRIPTS, FUZZ_TARGETS)
WITHOUT_QEMU = (KERNEL_TESTS, QEMU_SCRIPTS, PACKAGE_TESTS)

APPS = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, CLUSTER_TESTS)
CHAOS = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, APP_TESTS, *CNI_TESTS)
CNI = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, APP_TESTS)
DIST = all_except(*ONLY_FOR_FULL, *MANUAL)
FULL = all_except(*UNTESTED, *WITHOUT_QEMU, APP_TESTS, *CNI_TESTS)
KERNELS = all_except(*ONLY_FOR_FULL, *MANUAL, PACKAGE_TESTS, APP_TESTS, CLUSTER_TESTS)
SIMULATION = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, "charts/**")
UPGRADE_PAGES = ("docs/operations/restoring.md", "docs/operations/security.md")

PROGRAMS = Crates(("sluice-operator", "sluice-agent", "kubectl-sluice"))
# The CLI links the import, but calls it only for `import metallb`. Of the end-to-end tests, only those of `full` run that.
END_TO_END = Crates((*PROGRAMS.roots, "sluice-e2e"), uncalled=("sluice-metallb",))
SIMULATOR = Crates(("sluice-simulation",))

# The rounds run one after another, and the suites of a round side by side.
# Nothing runs beside a cluster. Its pods have their own cgroups, so a low priority would not keep another suite from slowing them.
ROUNDS = (
    (Suite("manual", "check-release docs", all_except()),),
    (
        Suite("apps", "test-apps", APPS, END_TO_END),
        Suite("simulation", "test-simulation", SIMULATION, SIMULATOR, has_low_priority=True),
    ),
    (Suite("cni", "test-cni", CNI, END_TO_END, ("docs/guides/writing-filters.md",)),),
    (Suite("upgrade", "test-upgrade", CHAOS, END_TO_END, UPGRADE_PAGES),),
    # `dist` tests the Dockerfile.
    (Suite("full", "test-full TEST_DOCKERFILE=", FULL),),
    (
        Suite("kernel-6.1", "test-kernels KERNELS=6.1 TESTS=--skip=traffic_check", KERNELS, END_TO_END),
        Suite("kernel-6.12", "test-kernels KERNELS=6.12 TESTS=--skip=traffic_check", KERNELS, END_TO_END),
    ),
    # Three emulated agents need both CPUs to answer the check in time, so this suite boots one kernel after the other.
    (Suite("traffic-check", "test-kernels TESTS=traffic_check", KERNELS, END_TO_END),),
    # Only the last two suites need the release build, so a failure of another suite shows before that build starts.
    (Suite("chaos", "test-chaos SEEDS={seed} SHRINK=0", CHAOS, END_TO_END),),
    # `cargo install` removes a program that the other suites run, so this one comes last.
    (Suite("dist", "test-dist", DIST, PROGRAMS),),
)
SUITES = {suite.name: suite for suites in ROUNDS for suite in suites}
