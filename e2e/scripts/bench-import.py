#!/usr/bin/env python3
"""Measures how the time of `kubectl sluice import metallb` grows with its input. Prints JSON.

Each tenant has a pool, an advertisement with its own community, and a Service. If the time grows linearly, the time for each tenant
stays the same at every size.
"""

import argparse
import ipaddress
import json
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

ROUNDS = 3
FIRST_ADDRESS = ipaddress.ip_address("198.18.0.0")


def document(kind: str, name: str, spec: dict[str, object]) -> str:
    version = "v1" if kind == "Service" else "metallb.io/v1beta1"
    return f"---\napiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {json.dumps(spec)}\n"


def documents(tenants: int) -> Iterator[str]:
    yield document("BGPPeer", "router", {"myASN": 64513, "peerASN": 64512, "peerAddress": "192.0.2.1"})
    for number in range(1, tenants + 1):
        name, address = f"t{number}", str(FIRST_ADDRESS + number)
        yield document("IPAddressPool", name, {"addresses": [f"{address}/32"]})
        yield document("BGPAdvertisement", name, {"ipAddressPools": [name], "communities": [f"1:{number}"]})
        yield document("Service", name, {"type": "LoadBalancer", "loadBalancerIP": address})


def seconds(program: Path, file: Path, tenants: int) -> float:
    started = time.perf_counter()
    done = subprocess.run([program, "import", "metallb", "-f", file, "-o", "json"], capture_output=True, text=True, check=False)
    took = time.perf_counter() - started
    if done.returncode != 0 or len(json.loads(done.stdout)["objects"]) != tenants + 1:
        raise SystemExit(f"the import of {tenants} tenants failed: {done.stderr}")
    return took


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with kubectl-sluice")
    parser.add_argument("--tenants", type=int, nargs="+", default=[500, 2000, 8000], help="the sizes to measure")
    arguments = parser.parse_args()
    rows = []
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "metallb.yaml")
        for tenants in arguments.tenants:
            file.write_text("".join(documents(tenants)))
            best = min(seconds(arguments.programs / "kubectl-sluice", file, tenants) for _ in range(ROUNDS))
            rows.append({"tenants": tenants, "seconds": round(best, 3), "microsecondsPerTenant": round(best / tenants * 1e6)})
    print(json.dumps(rows, indent=2))


if __name__ == "__main__":
    main()
