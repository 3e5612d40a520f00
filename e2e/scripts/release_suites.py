"""The release suites, and the files on which each one's result depends.

Inputs are git pathspecs. Each list starts from all files and excludes those that the suite cannot read, so a new file counts
until someone decides otherwise.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Suite:
    name: str
    # The arguments of make. {seed} is a number that depends on the inputs.
    arguments: str
    inputs: tuple[str, ...]
    # Pages that `inputs` excludes, but whose commands or policies the suite runs.
    pages: tuple[str, ...] = ()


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
    "e2e/**/README.md",
    "e2e/scripts/check-figures.py",
    "e2e/scripts/soak.sh",
    "fuzz/**",
)
# The users' pages. `full` runs their commands and compares their tables.
MANUAL = (
    "README.md",
    "charts/*/README.md",
    "docs/*.*",
    "docs/guides/**",
    "docs/install/**",
    "docs/operations/**",
    "docs/performance/**",
    "docs/reference/**",
)
# The integration tests of the crates other than e2e. Only `full` runs them.
CRATE_TESTS = tuple(
    f"{directory}/**/tests/**" for directory in ("cli", "core", "crds", "node-agent", "operator", "proto", "telemetry")
)
APP_TESTS = "e2e/tests/apps/**"
BENCHMARKS = "e2e/bench/**"
CLUSTER_TESTS = "e2e/tests/cluster/**"
CNI_TESTS = ("e2e/tests/cluster/service_failures/cni.rs", "e2e/tests/cluster/service_failures/cni/**")
KERNEL_TESTS = "e2e/tests/kernels/**"
PACKAGE_TESTS = "packaging/tests/**"
QEMU_SCRIPTS = "e2e/kernels/**"
SIMULATOR = "e2e/simulation/**"

ONLY_FOR_FULL = (*UNTESTED, *CRATE_TESTS, BENCHMARKS, SIMULATOR)
WITHOUT_QEMU = (KERNEL_TESTS, QEMU_SCRIPTS, PACKAGE_TESTS)

APPS = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, CLUSTER_TESTS)
CHAOS = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, APP_TESTS, *CNI_TESTS)
CNI = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, APP_TESTS)
DIST = all_except(*ONLY_FOR_FULL, *MANUAL, "e2e/tests/**")
FULL = all_except(*UNTESTED, *WITHOUT_QEMU, APP_TESTS, *CNI_TESTS)
KERNELS = all_except(*ONLY_FOR_FULL, *MANUAL, PACKAGE_TESTS, APP_TESTS, CLUSTER_TESTS)
SIMULATION = all_except(*UNTESTED, *CRATE_TESTS, *MANUAL, *WITHOUT_QEMU, BENCHMARKS, "e2e/tests/**", "charts/**")
UPGRADE_PAGES = ("docs/operations/high-availability.md", "docs/operations/security.md")

# These suites mostly wait, and some of their tests assert a rate. They run one after another.
FOREGROUND = (
    Suite("manual", "check-release docs", all_except()),
    Suite("chaos", "test-chaos SEEDS={seed} SHRINK=0", CHAOS),
    Suite("upgrade", "test-upgrade", CHAOS, UPGRADE_PAGES),
    Suite("apps", "test-apps", APPS),
    Suite("cni", "test-cni", CNI, ("docs/guides/writing-filters.md",)),
    # `dist` tests the Dockerfile.
    Suite("full", "test-full TEST_DOCKERFILE=", FULL),
)
# These suites mostly compute. They run one after another too, with the CPU time that the foreground leaves idle.
BACKGROUND = (
    Suite("kernel-6.1", "test-kernels KERNELS=6.1", KERNELS),
    Suite("kernel-6.12", "test-kernels KERNELS=6.12", KERNELS),
    Suite("simulation", "test-simulation", SIMULATION),
)
# `cargo install` removes a program that the other suites run, so this one waits for them.
LAST = (Suite("dist", "test-dist", DIST),)
SUITES = {suite.name: suite for suite in (*FOREGROUND, *BACKGROUND, *LAST)}
