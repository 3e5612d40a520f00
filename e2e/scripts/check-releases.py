#!/usr/bin/env python3
"""Rejects the number of an earlier release in the product. Only the modules `stored` and the tests may name one.

Usage: check-releases.py [FILE...]. By default it checks the programs' sources, the chart and the packaging.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ["*.rs", "*.proto", "*.js", "*.html", "charts/*", "packaging/*", "Dockerfile", ":!*.md", ":!*.json"]
EXEMPT_PATH = re.compile(r"^(e2e|fuzz)/|(^|/)(stored|tests?|fixtures)(/|\.rs$)|_tests\.rs$")
TEST_MODULE = re.compile(r"^#\[cfg\(test\)\]\s*mod \w+ \{", re.MULTILINE)


def release_pattern() -> re.Pattern[str]:
    """Matches each release that has fixtures, as in `0.8.0` or `release 0.8`, but no part of an IP address."""
    releases = [re.escape(folder.name) for folder in (ROOT / "e2e/fixtures").glob("*.*.*")]
    return re.compile(rf"(?<![\d.])({'|'.join(releases)})(?!\.?\d)|[Rr]eleases? \d+\.\d+")


def problems(path: Path, release: re.Pattern[str]) -> Iterator[str]:
    text = TEST_MODULE.split(path.read_text(encoding="utf-8"))[0]
    for number, line in enumerate(text.splitlines(), start=1):
        if found := release.search(line):
            yield f"{path}:{number}: names '{found.group()}': move this to the program's module `stored`, or delete it"


def product_files() -> list[Path]:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--", *SOURCES]
    names = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout.splitlines()
    return [ROOT / name for name in names if not EXEMPT_PATH.search(name) and (ROOT / name).is_file()]


def main() -> int:
    release = release_pattern()
    paths = [Path(name) for name in sys.argv[1:]] or product_files()
    found = [problem for path in paths for problem in problems(path, release)]
    for problem in found:
        print(problem, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
