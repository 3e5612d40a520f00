#!/usr/bin/env python3
"""Prints the ten slowest tests of a JUnit report. Usage: slowest-tests.py REPORT"""

import sys
from xml.etree import ElementTree

COUNT = 10


def main(report: str) -> None:
    cases = ElementTree.parse(report).iter("testcase")
    timed = [(float(case.get("time", "0")), case.get("classname", ""), case.get("name", "")) for case in cases]
    for seconds, binary, name in sorted(timed, reverse=True)[:COUNT]:
        print(f"{seconds:7.1f} s  {binary} {name}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
