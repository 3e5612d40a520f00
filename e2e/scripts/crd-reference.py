#!/usr/bin/env python3
"""Writes a Markdown reference of every CRD in a directory. Usage: crd-reference.py CRD_DIRECTORY PAGE"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

Schema = dict[str, Any]

HEADER = """\
<!-- Written by `make generate`. To change a description, edit the Rust types in crds/src/. -->

# CRD reference

This page lists every field of Sluice's custom resources. `kubectl explain KIND.FIELD` shows the same descriptions.
Required fields are **bold**. The API server also applies validation rules that this page omits.
"""

# Lower and upper bound in the schema, and the unit to print.
BOUNDS = [("minimum", "maximum", ""), ("minItems", "maxItems", " items"), ("minProperties", "maxProperties", " keys")]


def escape(text: str) -> str:
    """Fits text into one table cell. Only code spans keep their Markdown meaning."""
    parts = re.split(r"(`[^`]*`)", " ".join(text.split()))
    parts[::2] = [re.sub(r"([\\*_<\[])", r"\\\1", part) for part in parts[::2]]
    return "".join(parts).replace("|", r"\|")


def element(schema: Schema) -> Schema:
    """Returns the schema of a list's items or a map's values, or the schema itself for other types."""
    inner = schema.get("items") or schema.get("additionalProperties")
    return element(inner) if isinstance(inner, dict) else schema


def type_name(schema: Schema, element_name: str) -> str:
    if "items" in schema:
        return "\\[]" + type_name(schema["items"], element_name)
    if isinstance(schema.get("additionalProperties"), dict):
        return "map of " + type_name(schema["additionalProperties"], element_name)
    return element_name


def scalar_name(schema: Schema) -> str:
    if schema.get("x-kubernetes-int-or-string"):
        return "integer or string"
    return "timestamp" if schema.get("format") == "date-time" else str(schema.get("type", "any"))


def bounds(schema: Schema) -> Iterator[str]:
    for low_key, high_key, unit in BOUNDS:
        low, high = (f"{schema[key]:,.0f}" if key in schema else None for key in (low_key, high_key))
        if low and high:
            yield f"{low} to {high}{unit}"
        elif high:
            yield f"≤{high}{unit}"
        elif low and low != "0":
            yield f"≥{low}{unit}"


def notes(schema: Schema, with_bounds: bool) -> str:
    """Returns the description, followed by what the schema adds to it."""
    inner = element(schema)
    description = schema.get("description") or inner.get("description", "")
    sentences = [escape(description)]
    values = [str(value) for value in inner.get("enum", []) if value is not None]
    if not set(values) <= set(re.findall(r"[\w-]+", description)):
        sentences.append("Values: " + ", ".join(f"`{value}`" for value in values) + ".")
    default = schema.get("default")
    if default not in (None, [], {}) and "default" not in description.lower():
        sentences.append(f"Default: `{default if isinstance(default, str) else json.dumps(default)}`.")
    limits = [*bounds(schema), *(bounds(inner) if inner is not schema else [])]
    if with_bounds and limits:
        sentences.append(f"({', '.join(limits)})")
    return " ".join(filter(None, sentences))


def link(heading: str) -> str:
    return f"[object](#{heading.lower().replace('.', '')})"


class Page:
    def __init__(self) -> None:
        self.lines = [HEADER]
        # Maps an object's fields to the heading of their table, so that a type with several uses is listed once.
        self.headings: dict[str, str] = {}

    def add_index(self, specs: list[Schema]) -> None:
        self.lines += ["| Kind | Resource | Short names | Scope |", "|---|---|---|---|"]
        for spec in specs:
            names = spec["names"]
            short = ", ".join(f"`{name}`" for name in names.get("shortNames", []))
            kind = f"[{names['kind']}](#{names['kind'].lower()})"
            self.lines.append(f"| {kind} | `{names['plural']}.{spec['group']}` | {short} | {spec['scope']} |")

    def add_kind(self, spec: Schema) -> None:
        kind = spec["names"]["kind"]
        version = next(version for version in spec["versions"] if version["storage"])
        root = version["schema"]["openAPIV3Schema"]
        self.lines += ["", f"## {kind}", "", f"`apiVersion: {spec['group']}/{version['name']}`"]
        self.lines += ["", escape(root.get("description", ""))]
        for name, schema in root.get("properties", {}).items():
            if schema.get("properties"):
                # Users cannot exceed the bounds of a status, so the page omits them.
                self.add_object(f"{kind}.{name}", schema, with_bounds=name != "status")

    def add_object(self, heading: str, schema: Schema, with_bounds: bool) -> None:
        self.lines += ["", f"### {heading}", "", "| Field | Type | Description |", "|---|---|---|"]
        nested = []
        for name, field in schema["properties"].items():
            inner = element(field)
            element_name = scalar_name(inner)
            if inner.get("properties"):
                key = json.dumps([inner["properties"], inner.get("required")], sort_keys=True)
                if key not in self.headings:
                    self.headings[key] = f"{heading}.{name}"
                    nested.append((self.headings[key], inner))
                element_name = link(self.headings[key])
            label = f"**`{name}`**" if name in schema.get("required", []) else f"`{name}`"
            self.lines.append(f"| {label} | {type_name(field, element_name)} | {notes(field, with_bounds)} |")
        for nested_heading, inner in nested:
            self.add_object(nested_heading, inner, with_bounds)


def main(directory: Path, output: Path) -> None:
    files = sorted(directory.glob("*.yaml"))
    specs = [crd["spec"] for file in files for crd in yaml.safe_load_all(file.read_text(encoding="utf-8")) if crd]
    if not specs:
        sys.exit(f"{directory} contains no CRDs")
    page = Page()
    page.add_index(specs)
    for spec in specs:
        page.add_kind(spec)
    output.write_text("\n".join(page.lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(sys.argv[2]))
