#!/usr/bin/env python3
"""frameworks.py TARGET OUT: writes linker stubs for the macOS frameworks that the client uses to the directory OUT.

Zig has a stub only for libSystem, and Apple licenses its SDK only for Macs. A stub needs just the framework's path and the names
of its symbols, which the crate with its bindings declares.
"""

import json
import re
import subprocess
import sys
from pathlib import Path

# rustls reads the system's root certificates through these.
FRAMEWORKS = {"core-foundation-sys": "CoreFoundation", "security-framework-sys": "Security"}
DECLARATION = re.compile(r"^\s+pub (?:fn|static(?: mut)?) (\w+)", re.MULTILINE)


def stub(framework: str, crate: Path) -> str:
    sources = (file.read_text(encoding="utf-8") for file in crate.glob("src/**/*.rs"))
    symbols = sorted({f"_{name}" for source in sources for name in DECLARATION.findall(source)})
    return f"""--- !tapi-tbd
tbd-version: 4
targets: [ x86_64-macos, arm64-macos ]
install-name: '/System/Library/Frameworks/{framework}.framework/Versions/A/{framework}'
exports:
  - targets: [ x86_64-macos, arm64-macos ]
    symbols: [ {", ".join(symbols)} ]
...
"""


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    target, out = sys.argv[1:]
    metadata = subprocess.check_output(["cargo", "metadata", "--format-version=1", "--locked", f"--filter-platform={target}"])
    crates = {crate["name"]: Path(crate["manifest_path"]).parent for crate in json.loads(metadata)["packages"]}
    for crate, framework in FRAMEWORKS.items():
        file = Path(out, f"{framework}.framework/{framework}.tbd")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(stub(framework, crates[crate]), encoding="utf-8")


if __name__ == "__main__":
    main()
