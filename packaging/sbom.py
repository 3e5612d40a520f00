#!/usr/bin/env python3
"""sbom.py VERSION OUT: writes an SPDX document with the libraries in Sluice's static programs to the file OUT.

Syft writes the document. Its input is limited to the components that notices.py lists, because Cargo.lock also has the
dependencies of tests and build scripts. `./setup.sh release` installs Syft.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
import notices

CACHE = os.environ.get("SLUICE_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "sluice")
SYFT = Path(CACHE, "tools/syft/bin/syft")


def linked_lock_file() -> str:
    """Returns Cargo.lock with only the crates that the programs link."""
    linked = tuple(f'\nname = "{crate["name"]}"\nversion = "{crate["version"]}"\n' for crate in notices.linked_crates())
    header, *entries = notices.read(notices.ROOT / "Cargo.lock").split("[[package]]")
    return "[[package]]".join([header, *(entry for entry in entries if entry.startswith(linked))])


def write_inventory(root: Path) -> None:
    (root / "Cargo.lock").write_text(linked_lock_file(), encoding="utf-8")
    (root / "var/lib/dpkg").mkdir(parents=True)
    status = notices.debian_record(notices.GLIBC) + "\n"
    (root / "var/lib/dpkg/status").write_text(status, encoding="utf-8")
    # No package manager knows the libpcap that the build compiles.
    version = notices.read(notices.libpcap_source() / "VERSION")
    cpe = f"cpe:2.3:a:tcpdump:libpcap:{version}:*:*:*:*:*:*:*"
    libpcap = {"type": "library", "name": "libpcap", "version": version, "cpe": cpe}
    document = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "components": [libpcap]}
    (root / "libpcap.cdx.json").write_text(json.dumps(document), encoding="utf-8")
    # A scanner needs the distribution to find the advisories for its packages.
    (root / "etc").mkdir()
    shutil.copy("/etc/os-release", root / "etc")


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    version, out = sys.argv[1:]
    with tempfile.TemporaryDirectory() as root:
        write_inventory(Path(root))
        source = [f"dir:{root}", "--source-name=sluice", f"--source-version={version}"]
        command = [str(SYFT), "scan", "--quiet", "--select-catalogers=+sbom-cataloger", *source, f"--output=spdx-json={out}"]
        subprocess.run(command, check=True, env=os.environ | {"SYFT_CHECK_FOR_APP_UPDATE": "false"})


if __name__ == "__main__":
    main()
