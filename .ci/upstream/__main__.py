"""Runs other projects' test suites on keel's programs, and compares the results with expected.toml.

Exits with 0 if all is as expected, with 1 if not, and with 3 if a test needed a retry or had too weak a load or fault.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from build import WORK, Build, build
from launch import ISOLATED, PROGRAMS, launch
from suites import SUITES
from verdicts import Verdict, expectations, is_within, judge


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 .ci/upstream", description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with etcd, etcdctl and etcdutl")
    parser.add_argument("--suite", action="append", choices=[suite.name for suite in SUITES], help="default: all")
    parser.add_argument("--run", default="", metavar="REGEX", help="only the tests whose names match")
    parser.add_argument("--rounds", type=int, default=1, help="how often each test runs")
    parser.add_argument("--jobs", type=int, default=1, help="how many tests run at once")
    parser.add_argument("--retry", action="store_true", help="run each test with an unexpected result again, alone")
    arguments = parser.parse_args()
    if min(arguments.rounds, arguments.jobs) < 1:
        parser.error("--rounds and --jobs must be at least 1")
    try:
        arguments.run = re.compile(arguments.run)
    except re.error as error:
        parser.error(f"--run: {error}")
    arguments.programs = arguments.programs.resolve()
    for program in ("go", "ip", "setpriv", "unshare", *(arguments.programs / name for name in PROGRAMS)):
        if not shutil.which(program):
            parser.error(f"{program} is missing: install or build it")
    return arguments


def list_tests(built: Build, keel: Path, results: Path) -> list[str]:
    suite = built.suite
    tests = list(suite.tests)
    if not tests:
        # Kubernetes' tests start a server even for this.
        listing = launch(built, "-test.list=^Test", keel, results)
        tests = [test for test in re.findall(r"(?m)^Test\w*$", listing.log) if re.match(suite.only, test)]
        if listing.status or not tests:
            sys.exit(f"cannot list the tests of {suite.name}: see {results / 'log'}")
    for name in expectations(suite):
        if not any(is_within(name, test) for test in tests):
            sys.exit(f"{suite.name} has no {name}: remove it from expected.toml")
    return tests


def run_test(built: Build, test: str, keel: Path, results: Path) -> Verdict:
    pattern = "/".join(f"^{re.escape(part)}$" for part in test.split("/"))
    verdict, line = judge(built.suite, test, launch(built, f"-test.run={pattern}", keel, results))
    hint = f"  see {results / 'log'}\n" if verdict is Verdict.UNEXPECTED else ""
    print(f"{verdict:20} {line}\n{hint}", end="", flush=True)
    return verdict


def run_suite(built: Build, arguments: argparse.Namespace, results: Path) -> tuple[Counter[Verdict], list[str]]:
    """Returns the count of each final verdict, and the tests that were retried."""
    keel = arguments.programs
    tests = list(filter(arguments.run.search, list_tests(built, keel, results / "list"))) * arguments.rounds
    folders = [results / f"{number}-{test.replace('/', '-')}" for number, test in enumerate(tests, 1)]
    with ThreadPoolExecutor(arguments.jobs) as pool:
        verdicts = list(pool.map(lambda test, folder: run_test(built, test, keel, folder), tests, folders))
    retried = []
    for index, test in enumerate(tests):
        if verdicts[index] is Verdict.UNEXPECTED and arguments.retry and not built.suite.random:
            verdicts[index] = run_test(built, test, keel, folders[index] / "retry")
            retried.append(test)
    return Counter(verdicts), retried


def main() -> int:
    arguments = parse_arguments()
    if subprocess.run([*ISOLATED, "true"], check=False).returncode:
        sys.exit("cannot create namespaces: allow unprivileged user namespaces, or run as root")
    results = WORK / "results" / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    total, retries, summary = Counter[Verdict](), 0, []
    for suite in SUITES:
        if arguments.suite and suite.name not in arguments.suite:
            continue
        folder = results / suite.name
        print(f"{suite.name}, of {suite.module.path} {suite.module.version}, logs to {folder}", flush=True)
        verdicts, retried = run_suite(build(suite), arguments, folder)
        counts = ", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common())
        summary.append(f"{suite.name}: {counts or 'no test matches'}")
        summary.extend(f"  after a retry of {test}" for test in retried)
        total += verdicts
        retries += len(retried)
    print("", *summary, sep="\n")
    if not total or total[Verdict.UNEXPECTED]:
        return 1
    return 3 if retries or total[Verdict.SLOW] or total[Verdict.KEPT_UP] else 0


if __name__ == "__main__":
    sys.exit(main())
