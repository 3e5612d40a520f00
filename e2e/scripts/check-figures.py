#!/usr/bin/env python3
"""Checks that the figures in the README's section Performance equal the benchmark results that they copy.

A figure is a number with a decimal point, or a number of SYNs. A comment in that section lists the source of each figure, in their order:

    <!-- figures:
    PAGE.md: FIRST CELL OF THE ROW
    -->

The figure must be the first number in the row's second cell.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SECTION = re.compile(r"^## Performance\n(.*?)(?=^## |\Z)", re.MULTILINE | re.DOTALL)
SOURCES = re.compile(r"<!-- figures:\n(.*?)-->", re.DOTALL)
FIGURE = re.compile(r"\d+\.\d+|\d+,000(?=\sSYNs)")
RESULT = r"\d+\.\d+|\d+,000"


def measured(source: str) -> str | None:
    name, _, row = source.partition(": ")
    page = ROOT / "docs/performance" / name
    text = page.read_text(encoding="utf-8") if page.is_file() else ""
    found = re.search(rf"^\| {re.escape(row)} \|[^|\d]*({RESULT})", text, re.MULTILINE)
    return found[1] if found else None


def problems(readme: str) -> Iterator[str]:
    section = SECTION.search(readme)
    comment = section and SOURCES.search(section[1])
    if not section or not comment:
        yield "the section Performance or its comment `<!-- figures:` is missing"
        return
    sources = comment[1].splitlines()
    figures = FIGURE.findall(SOURCES.sub("", section[1]))
    if len(figures) != len(sources):
        yield f"Performance has {len(figures)} figures, but its comment lists {len(sources)} sources: list one for each"
        return
    for figure, source in zip(figures, sources, strict=True):
        result = measured(source)
        if result is None:
            yield f"docs/performance has no result `{source}`: correct the comment"
        elif result != figure:
            yield f"change {figure} to {result}, which is the result of `{source}`"


def main() -> None:
    found = [f"README.md: {problem}" for problem in problems((ROOT / "README.md").read_text(encoding="utf-8"))]
    if found:
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
