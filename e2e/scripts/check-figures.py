#!/usr/bin/env python3
"""Checks that the figures in the README's section Performance equal the benchmark results that they copy.

A figure is a number with a decimal point, or a number of SYNs. A comment in that section lists the source of each figure, in their order:

    <!-- figures:
    PAGE.md: FIRST CELL OF THE ROW
    PAGE.md: FIRST CELL OF THE ROW | HEADING OF THE COLUMN
    -->

The page's path is relative to docs/performance. The figure must be the first number in that column, which is the second one by default.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SECTION = re.compile(r"^## Performance\n(.*?)(?=^## |\Z)", re.MULTILINE | re.DOTALL)
SOURCES = re.compile(r"<!-- figures:\n(.*?)-->", re.DOTALL)
FIGURE = re.compile(r"\d+\.\d+|\d+,000(?=\sSYNs)")
RESULT = re.compile(r"\d+\.\d+|\d+,000")
TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)


def tables(page: Path) -> Iterator[list[list[str]]]:
    """Yields the cells of each table's rows. The first row has the headings."""
    if not page.is_file():
        return
    for table in TABLE.findall(page.read_text(encoding="utf-8")):
        yield [[cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines()]


def measured(source: str) -> str | None:
    page, _, place = source.partition(": ")
    row_name, _, heading = place.partition(" | ")
    for headings, *rows in tables(ROOT / "docs/performance" / page):
        if heading and heading not in headings:
            continue
        column = headings.index(heading) if heading else 1
        for row in rows:
            if row[0] == row_name and (result := RESULT.search(row[column])):
                return result[0]
    return None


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
            yield f"the manual has no result `{source}`: correct the comment"
        elif result != figure:
            yield f"change {figure} to {result}, which is the result of `{source}`"


def main() -> None:
    found = [f"README.md: {problem}" for problem in problems((ROOT / "README.md").read_text(encoding="utf-8"))]
    if found:
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
