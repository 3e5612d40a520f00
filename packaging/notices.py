#!/usr/bin/env python3
"""notices.py OUT: writes the licences of Sluice and of everything that its static programs contain to the file OUT.

The texts come from the sources and from the pinned toolchain. glibc is the C compiler's, so run this where the programs are built.
For a cross build, packaging/cross/env.sh sets SLUICE_TARGET and SLUICE_SYSROOT, and packaging/client/build.sh sets SLUICE_TARGET.
"""

import json
import os
import platform
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
PROGRAMS = ("sluice-operator", "sluice-agent", "kubectl-sluice", "sluice-ebpf")
TARGETS = (os.environ.get("SLUICE_TARGET", f"{platform.machine()}-unknown-linux-gnu"), "bpfel-unknown-none")
IS_CLIENT = "linux" not in TARGETS[0]
SYSROOT = Path(os.environ.get("SLUICE_SYSROOT", "/"))
RUSTC = os.environ.get("RUSTC", "rustc")
GLIBC = "libc6-dev"
# Searched at any depth, because crates bundle other projects, such as jemalloc.
LICENCE_FILE = re.compile(r"((un)?licen[sc]e|copying|copyright|notice)(?!.*\.(rs|ya?ml)$)", re.IGNORECASE)
RULE = "=" * 120

Package = dict[str, Any]


@dataclass
class Component:
    title: str
    texts: list[str]


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip("\n")


def run(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8")


def toolchain() -> Path:
    return Path(run("packaging/toolchain.sh", "directory").strip())


def libpcap_source() -> Path:
    return Path(os.environ.get("LIBPCAP_SOURCE") or toolchain() / "libpcap")


def debian_record(package: str) -> str:
    """Returns the package's entry in dpkg's database. It is empty if this system has no such package or database."""
    database = SYSROOT / "var/lib/dpkg/status"
    records = read(database).split("\n\n") if database.exists() else []
    return next((record for record in records if record.startswith(f"Package: {package}\n")), "")


def mit(holder: str) -> str:
    return f"Copyright (c) {holder}\n\n{read(ROOT / 'packaging/LICENSE-MIT')}"


def linked_crates() -> list[Package]:
    """Returns the third-party crates that the programs depend on, without build tools, macros and test dependencies."""
    platforms = (f"--filter-platform={target}" for target in TARGETS)
    metadata = json.loads(run("cargo", "metadata", "--format-version=1", "--locked", *platforms))
    packages = {package["id"]: package for package in metadata["packages"]}
    dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    by_name = {package["name"]: package["id"] for package in packages.values()}
    pending = [by_name[program] for program in PROGRAMS]
    found: dict[str, Package] = {}
    while pending:
        package = packages[pending.pop()]
        if package["id"] in found or any("proc-macro" in target["kind"] for target in package["targets"]):
            continue
        found[package["id"]] = package
        for dependency in dependencies[package["id"]]:
            if any(use["kind"] is None for use in dependency["dep_kinds"]):
                pending.append(dependency["pkg"])
    return sorted((crate for crate in found.values() if crate["source"]), key=lambda crate: crate["id"])


def standard_text(crate: Package) -> str:
    """Returns the text for a crate that declares a licence but ships no file with it."""
    choices = re.split(r" OR |/", crate["license"] or "")
    if "Apache-2.0" in choices:
        return read(ROOT / "LICENSE")
    if "MIT" in choices:
        return mit(", ".join(crate["authors"]) or f"the authors of {crate['name']}")
    sys.exit(f"notices.py: {crate['name']} has no licence file: add the text of {crate['license']} to standard_text")


def crate_component(crate: Package) -> Component:
    files = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
    texts = [read(file) for file in files if file.is_file() and LICENCE_FILE.match(file.name)]
    return Component(f"{crate['name']} {crate['version']} ({crate['license']})", texts or [standard_text(crate)])


def debian_component(name: str, package: str, licence: str) -> Component:
    version = re.findall(r"^Version: (.*)", debian_record(package), re.MULTILINE)[0]
    return Component(f"{name} {version} ({licence})", [read(SYSROOT / "usr/share/doc" / package / "copyright")])


def glibc_component() -> Component:
    licence = "LGPL-2.1-or-later and others"
    texts = next(toolchain().glob("*/sysroot/usr/share/licenses/glibc"))
    if debian_record(GLIBC):
        # The package's version identifies the patched source, which a distributor must offer.
        component = debian_component("glibc", GLIBC, licence)
    else:
        macros = run("cc", "-E", "-dM", "-include", "features.h", "-xc", os.devnull)
        version = ".".join(re.findall(rf"define {name} (\d+)", macros)[0] for name in ("__GLIBC__", "__GLIBC_MINOR__"))
        component = Component(f"glibc {version} ({licence})", [read(texts / "LICENSES")])
    component.texts.append(read(texts / "COPYING.LIB"))
    return component


def libpcap_component() -> Component:
    """libpcap's LICENSE names no copyright holder, so this adds the notices from its source files."""
    source = libpcap_source()
    compiled = re.findall(r'"([\w./-]+)"', read(ROOT / "operator/admit/build.rs"))
    files = [file for name in compiled for file in (source / name, source / f"{name}.c") if file.is_file()]
    comments = (comment for file in files for comment in re.findall(r"/\*.*?\*/", read(file), re.DOTALL))
    texts = [read(source / "LICENSE"), *(comment for comment in comments if "Copyright" in comment)]
    return Component(f"libpcap {read(source / 'VERSION')} (BSD-3-Clause and others)", texts)


def components() -> Iterator[Component]:
    apache = read(ROOT / "LICENSE")
    yield Component("Sluice (Apache-2.0)", [apache])
    gpl = read(toolchain() / "share/doc/rust/licenses/GPL-2.0-only.txt")
    yield Component("Sluice's eBPF program (MIT OR GPL-2.0-only)", [mit("the Sluice authors"), gpl])
    yield glibc_component()
    yield libpcap_component()
    yield Component(f"Rust standard library {run(RUSTC, '--version').split()[1]} (MIT OR Apache-2.0)", [apache])
    yield from map(crate_component, linked_crates())


def client_components() -> Iterator[Component]:
    apache = read(ROOT / "LICENSE")
    yield Component("Sluice (Apache-2.0)", [apache])
    yield libpcap_component()
    if "windows" in TARGETS[0]:
        yield debian_component("mingw-w64", "mingw-w64-common", "ZPL-2.1 and others")
    yield Component(f"Rust standard library {run(RUSTC, '--version').split()[1]} (MIT OR Apache-2.0)", [apache])
    # `cargo metadata` cannot turn off the features of one package.
    selection = ("--package=kubectl-sluice", "--no-default-features", f"--target={TARGETS[0]}", "--edges=normal,no-proc-macro")
    used = {tuple(line.split()[:2]) for line in run("cargo", "tree", "--locked", "--prefix=none", *selection).splitlines()}
    yield from (crate_component(crate) for crate in linked_crates() if (crate["name"], f"v{crate['version']}") in used)


def render(listed: list[Component]) -> str:
    """Lists the components, and then each distinct text once. Texts that differ only in white space are the same."""
    numbers: dict[str, int] = {}
    index, texts = [], []
    for component in listed:
        used = set()
        for text in component.texts:
            key = " ".join(text.split())
            if key not in numbers:
                numbers[key] = len(numbers) + 1
                texts.append(f"{RULE}\nText {numbers[key]}\n\n{text}\n")
            used.add(numbers[key])
        index.append(f"{component.title}: text {', '.join(map(str, sorted(used)))}")
    introduction = (
        "Licences of sluice-operator, sluice-agent and kubectl-sluice. Each program contains some of these components. "
        "To link the programs with another version of glibc, run `make static` in Sluice's source code."
    )
    if IS_CLIENT:
        introduction = "Licences of the client build of kubectl-sluice."
    return "\n".join([textwrap.fill(introduction, len(RULE)), "", *index, "", *texts])


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    Path(sys.argv[1]).write_text(render(list(client_components() if IS_CLIENT else components())), encoding="utf-8")


if __name__ == "__main__":
    main()
