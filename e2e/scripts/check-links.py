#!/usr/bin/env python3
"""Runs lychee on the links in all Markdown files, and on the docs pages that any file names."""

import os
import re
import subprocess
import sys
from pathlib import Path

# A page named by its path from the repository's root, as in a comment or an error message.
PAGE = re.compile(r"(?<![\w/.-])(?:\.\./)*(docs/[\w/-]+\.md(?:#[\w-]+)?)")
# Copies of earlier releases name the pages of their time.
FROZEN = "e2e/fixtures/"
LYCHEE = ["lychee", "--offline", "--include-fragments", "--no-progress"]


def source_files() -> list[Path]:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, text=True).split("\0")
    paths = [Path(name) for name in names if not name.startswith(FROZEN)]
    return [path for path in paths if path.is_file()]


def named_pages(files: list[Path]) -> set[str]:
    texts = (file.read_text(encoding="utf-8", errors="replace") for file in files)
    return {page for text in texts for page in PAGE.findall(text)}


def main() -> None:
    os.chdir(Path(__file__).resolve().parents[2])
    files = source_files()
    markdown = [file for file in files if file.suffix == ".md"]
    root = Path.cwd().as_uri()
    page_urls = "".join(f"{root}/{page}\n" for page in sorted(named_pages(files)))
    check = subprocess.run([*LYCHEE, "-", *markdown], input=page_urls, text=True, check=False)
    if check.returncode != 0:
        sys.exit("Some links are broken. Under [stdin] are pages that the code names: find them with git grep.")


if __name__ == "__main__":
    main()
