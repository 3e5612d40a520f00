#!/usr/bin/env python3
"""Checks the dependency layers of ARCHITECTURE.md, and that only the data plane allows `unsafe` code."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
IO = ["tokio", "tonic", "aya", "kube", "k8s-openapi", "pcap", "nix"]
ABOVE_CORE = ["crds/", "operator/", "node-agent/", "cli/", "telemetry/", "e2e/"]
# The crates that a rule covers, cargo's flags for them, and the crates that they must not reach.
# An entry is a crate's name, or a folder if it ends with a slash. Dependencies of tests do not count.
RULES: list[tuple[str, list[str], list[str]]] = [
    ("core/", [], IO + ABOVE_CORE),
    ("sluice-interpret", [], ["sluice-compile", "sluice-pattern", "ebpf/"]),
    ("node-agent/", [], ["crds/", "operator/", "cli/", "kube", "k8s-openapi", "pcap"]),
    ("operator/", [], ["node-agent/", "cli/", "aya"]),
    ("cli/", ["--no-default-features"], ["node-agent/", "sluice-operator", "aya"]),
]
MAY_BE_UNSAFE = ("ebpf/", "node-agent/datapath/")


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, encoding="utf-8", stdout=subprocess.PIPE).stdout


def workspace_manifests() -> dict[str, str]:
    """Returns the path of each crate's Cargo.toml, by crate name."""
    packages = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]
    return {package["name"]: str(Path(package["manifest_path"]).relative_to(ROOT)) for package in packages}


def expand(entry: str, manifests: dict[str, str]) -> list[str]:
    if not entry.endswith("/"):
        return [entry]
    crates = [name for name, path in manifests.items() if path.startswith(entry)]
    return crates or sys.exit(f"check-layers.py: {entry} has no crate; update RULES")


def chains(crates: list[str], flags: list[str]) -> Iterator[list[str]]:
    """Yields a chain of dependencies to each crate that one of `crates` reaches."""
    packages = [f"--package={crate}" for crate in crates]
    tree = output("cargo", "tree", "--locked", "--edges=no-dev", "--prefix=depth", "--format= {p}", *packages, *flags)
    chain: list[str] = []
    for line in filter(None, tree.splitlines()):
        depth, name = line.split()[:2]
        chain = [*chain[: int(depth)], name]
        yield chain


def problems() -> Iterator[str]:
    manifests = workspace_manifests()
    for layer, flags, entries in RULES:
        forbidden = {crate for entry in entries for crate in expand(entry, manifests)}
        for chain in chains(expand(layer, manifests), flags):
            if chain[-1] in forbidden and forbidden.isdisjoint(chain[:-1]):
                yield f"{layer} must not depend on {chain[-1]}: {' -> '.join(chain)}"
    for path in manifests.values():
        if "[lints]\nworkspace = true" not in (ROOT / path).read_text(encoding="utf-8"):
            yield f"{path} lacks the workspace's lints: add [lints] with workspace = true"
    for path in output("git", "grep", "--untracked", "-lw", "unsafe_code", "--", "*.rs").splitlines():
        if not path.startswith(MAY_BE_UNSAFE):
            yield f"{path} overrides the lint unsafe_code: move the code to {' or '.join(MAY_BE_UNSAFE)}"


if __name__ == "__main__":
    sys.exit("\n".join(problems()) or None)
