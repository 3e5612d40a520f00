#!/usr/bin/env python3
"""Rejects tuples that only pack several statements into one, such as `let (a, b) = (x, y);`. Clippy has no lint for them.

Usage: check-statements.py [FILE...]. By default it checks the product's Rust, without its tests.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TEST_PATH = re.compile(r"^(e2e|fuzz)/|(^|/)(tests?|benches|examples|testing|fixtures)(/|\.rs$)|_tests\.rs$")
TEST_MODULE = re.compile(r"^#\[cfg\(test\)\]\s*mod \w+ \{", re.MULTILINE)
TARGET = r"(?:mut )?[\w.*]+"
# It ends before the parenthesis that opens the right side.
TUPLE_ASSIGNMENT = re.compile(rf"(?:\blet |^ *|=> )\({TARGET}(?:, {TARGET})+\)(?:: [^=;]+)? =\s*(?=\()", re.MULTILINE)
# Strings and characters are tokens too, so that the parentheses inside them do not count.
TOKEN = re.compile(r""""(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'|[()]""", re.DOTALL)


def is_whole_right_side(text: str, start: int) -> bool:
    """Whether the statement ends with the parenthesis that opens at `start`. In `(a + b).split()`, it does not."""
    depth = 0
    for token in TOKEN.finditer(text, start):
        if token.group() == "(":
            depth += 1
        elif token.group() == ")":
            depth -= 1
        if depth == 0:
            return not text[token.end() :].lstrip().startswith((".", "?", "("))
    return False


def problems(path: Path) -> Iterator[str]:
    text = TEST_MODULE.split(path.read_text(encoding="utf-8"))[0]
    for assignment in TUPLE_ASSIGNMENT.finditer(text):
        if is_whole_right_side(text, assignment.end()):
            line = text.count("\n", 0, assignment.start()) + 1
            yield f"{path}:{line}: this tuple packs several statements: write one statement for each value"


def product_sources() -> list[Path]:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.rs"]
    names = subprocess.run(command, cwd=ROOT, check=True, encoding="utf-8", stdout=subprocess.PIPE).stdout
    paths = [ROOT / name for name in names.splitlines() if not TEST_PATH.search(name)]
    return [path for path in paths if path.exists()]


if __name__ == "__main__":
    files = [Path(argument) for argument in sys.argv[1:]] or product_sources()
    sys.exit("\n".join(problem for file in files for problem in problems(file)) or None)
