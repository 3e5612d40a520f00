#!/usr/bin/env python3
"""Writes a JSON schema for each CRD, for kubeconform and editors. Usage: schemas.py CRD_DIRECTORY OUT"""

import json
import sys
from pathlib import Path
from typing import Any

import yaml

Schema = dict[str, Any]


def convert(openapi: Schema) -> Schema:
    """Replaces the extensions of OpenAPI and Kubernetes, and forbids unknown fields. CEL rules have no equivalent."""
    schema = {key: value for key, value in openapi.items() if key != "nullable" and not key.startswith("x-")}
    if openapi.get("x-kubernetes-int-or-string"):
        schema["type"] = ["integer", "string"]
    if openapi.get("nullable"):
        types = schema["type"]
        schema["type"] = [types, "null"] if isinstance(types, str) else [*types, "null"]
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            schema[key] = convert(schema[key])
    if "properties" in schema:
        schema["properties"] = {name: convert(field) for name, field in schema["properties"].items()}
        schema["additionalProperties"] = False
    return schema


def main(crds: Path, out: Path) -> None:
    out.mkdir(parents=True, exist_ok=True)
    for file in sorted(crds.glob("*.yaml")):
        crd = yaml.safe_load(file.read_text(encoding="utf-8"))["spec"]
        kind = crd["names"]["kind"]
        for version in crd["versions"]:
            schema = convert(version["schema"]["openAPIV3Schema"])
            schema["$schema"] = "http://json-schema.org/draft-07/schema#"
            schema["properties"] |= {
                "apiVersion": {"const": f"{crd['group']}/{version['name']}"},
                "kind": {"const": kind},
                "metadata": {"type": "object"},
            }
            text = json.dumps(schema, indent=2, sort_keys=True)
            (out / f"{kind.lower()}_{version['name']}.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(sys.argv[2]))
