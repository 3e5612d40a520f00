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
    # The suite has no deadline, so it takes only the CPU time that the others of its round leave idle.
    has_low_priority: bool = False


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
RELEASE_SCRIPTS = ("e2e/scripts/release_suites.py", "e2e/scripts/test-release.py")
SIMULATOR = "e2e/simulation/**"

ONLY_FOR_FULL = (*UNTESTED, *CRATE_TESTS, *RELEASE_SCRIPTS, BENCHMARKS, SIMULATOR)
WITHOUT_QEMU = (KERNEL_TESTS, QEMU_SCRIPTS, PACKAGE_TESTS)

APPS = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, CLUSTER_TESTS)
CHAOS = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, APP_TESTS, *CNI_TESTS)
CNI = all_except(*ONLY_FOR_FULL, *MANUAL, *WITHOUT_QEMU, APP_TESTS)
DIST = all_except(*ONLY_FOR_FULL, *MANUAL, "e2e/tests/**")
FULL = all_except(*UNTESTED, *WITHOUT_QEMU, APP_TESTS, *CNI_TESTS)
KERNELS = all_except(*ONLY_FOR_FULL, *MANUAL, PACKAGE_TESTS, APP_TESTS, CLUSTER_TESTS)
SIMULATION = all_except(
    *UNTESTED, *CRATE_TESTS, *RELEASE_SCRIPTS, *MANUAL, *WITHOUT_QEMU, BENCHMARKS, "e2e/tests/**", "charts/**"
)
UPGRADE_PAGES = ("docs/operations/high-availability.md", "docs/operations/security.md")

# The rounds run one after another, and the suites of a round side by side.
# Nothing runs beside a cluster. Its pods have their own cgroups, so a low priority would not keep another suite from slowing them.
ROUNDS = (
    (Suite("manual", "check-release docs", all_except()),),
    (Suite("apps", "test-apps", APPS), Suite("simulation", "test-simulation", SIMULATION, has_low_priority=True)),
    (Suite("cni", "test-cni", CNI, ("docs/guides/writing-filters.md",)),),
    (Suite("upgrade", "test-upgrade", CHAOS, UPGRADE_PAGES),),
    # `dist` tests the Dockerfile.
    (Suite("full", "test-full TEST_DOCKERFILE=", FULL),),
    (
        Suite("kernel-6.1", "test-kernels KERNELS=6.1 TESTS=--skip=traffic_check", KERNELS),
        Suite("kernel-6.12", "test-kernels KERNELS=6.12 TESTS=--skip=traffic_check", KERNELS),
    ),
    # Three emulated agents need both CPUs to answer the check in time, so this suite boots one kernel after the other.
    (Suite("traffic-check", "test-kernels TESTS=traffic_check", KERNELS),),
    # Only the last two suites need the release build, so a failure of another suite shows before that build starts.
    (Suite("chaos", "test-chaos SEEDS={seed} SHRINK=0", CHAOS),),
    # `cargo install` removes a program that the other suites run, so this one comes last.
    (Suite("dist", "test-dist", DIST),),
)
SUITES = {suite.name: suite for suites in ROUNDS for suite in suites}
