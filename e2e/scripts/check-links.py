#!/usr/bin/env python3
"""Checks the relative links and anchors in all Markdown files, and the docs pages that any other file names."""

import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote

FENCE = re.compile(r"^ *(`{3,}|~{3,}).*?^ *\1 *$", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`[^`]*`")
HEADING = re.compile(r"^#{1,6} +(.*?) *$", re.MULTILINE)
# An inline link or image, or the definition of a reference link.
LINK = re.compile(r"(?:\]\(|^\[[^\]\n]+\]: +)([^)\s]+)", re.MULTILINE)
URL = re.compile(r"[a-z][a-z0-9+.-]*:")
# A page named by its path from the repository's root, as in a comment or an error message.
PAGE = re.compile(r"(?<![\w/.-])(?:\.\./)*(docs/[\w/-]+\.md(?:#[\w-]+)?)")
# Copies of earlier releases name the pages of their time.
FROZEN = "e2e/fixtures/"


def blank(pattern: re.Pattern[str], text: str) -> str:
    """Removes the matches and keeps the line numbers."""
    return pattern.sub(lambda match: "\n" * match[0].count("\n"), text)


@cache
def anchors(page: Path) -> set[str]:
    """Returns the anchors that GitHub derives from the page's headings."""
    seen: Counter[str] = Counter()
    found = set()
    for heading in HEADING.findall(blank(FENCE, page.read_text(encoding="utf-8"))):
        text = re.sub(r"\]\([^)]*\)", "", heading)
        slug = re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-")
        found.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return found


def problem(file: Path, base: Path, target: str) -> str | None:
    path, _, anchor = unquote(target).partition("#")
    linked = base / path if path else file
    if not linked.exists():
        return "no such file"
    if anchor and linked.suffix == ".md" and anchor not in anchors(linked.resolve()):
        return "no such heading"
    return None


def problems(file: Path) -> Iterator[str]:
    text = file.read_text(encoding="utf-8", errors="replace")
    searches = [(PAGE, text, Path())]
    if file.suffix == ".md":
        searches.append((LINK, blank(CODE_SPAN, blank(FENCE, text)), file.parent))
    for pattern, searched, base in searches:
        for match in pattern.finditer(searched):
            if not URL.match(match[1]) and (reason := problem(file, base, match[1])):
                line = searched.count("\n", 0, match.start()) + 1
                yield f"{file}:{line}: {match[1]}: {reason}"


def main() -> None:
    os.chdir(Path(__file__).resolve().parents[2])
    listing = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    files = [Path(name) for name in listing.split("\0") if not name.startswith(FROZEN)]
    found = sorted({line for file in files if file.is_file() for line in problems(file)})
    if found:
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
