"""Lists the slowest tests of JUnit reports of nextest, and the time of each test program."""

import argparse
import sys
from collections import defaultdict
from pathlib import Path
from xml.etree import ElementTree


def print_slowest(title: str, seconds: dict[str, float], count: int) -> None:
    print(f"{'seconds':>8}  {title}")
    for name in sorted(seconds, key=lambda name: -seconds[name])[:count]:
        print(f"{seconds[name]:8.1f}  {name}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int, help="the number of lines in each list")
    parser.add_argument("reports", type=Path, nargs="+")
    arguments = parser.parse_args()
    if not all(report.exists() for report in arguments.reports):
        sys.exit("there is no report: run `make test` first")

    tests: dict[str, float] = {}
    programs: dict[str, float] = defaultdict(float)
    reports = [ElementTree.parse(report) for report in arguments.reports]
    for case in (case for report in reports for case in report.iter("testcase")):
        program, seconds = case.get("classname", ""), float(case.get("time", "0"))
        tests[f"{program} {case.get('name')}"] = seconds
        programs[program] += seconds
    print_slowest("test", tests, arguments.count)
    print()
    print_slowest("test program", programs, arguments.count)


if __name__ == "__main__":
    main()
