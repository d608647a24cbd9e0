"""Runs other projects' test suites on keel's programs, and compares the results with expected.toml.

Exits with 0 if all is as expected, with 1 if not, and with 3 if a valid run had too weak a load or fault.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from build import PROGRAMS, WORK, Build, build
from suites import SUITES
from verdicts import Verdict, expectations, is_within, judge

# All tests use the same ports, so each gets a network. Its PID namespace ends the servers that it leaves behind.
ISOLATED = (
    *("setpriv", "--pdeathsig=KILL", "unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"),
    *("sh", "-c", 'ip link set lo up && exec "$@"', "sh"),
)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 .ci/upstream", description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with etcd, etcdctl and etcdutl")
    parser.add_argument("--suite", action="append", choices=[suite.name for suite in SUITES], help="default: all")
    parser.add_argument("--run", default="", metavar="REGEX", help="only the tests whose names match")
    parser.add_argument("--rounds", type=int, default=1, help="how often each test runs")
    parser.add_argument("--jobs", type=int, default=1, help="how many tests run at once")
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


def list_tests(built: Build) -> list[str]:
    suite = built.suite
    tests = list(suite.tests) or subprocess.check_output([built.test_program, "-test.list=^Test"], text=True).split()
    for name in expectations(suite):
        if not any(is_within(name, test) for test in tests):
            sys.exit(f"{suite.name} has no {name}: remove it from expected.toml")
    return tests


def run_test(built: Build, test: str, results: Path) -> Verdict:
    """Runs one test and prints its verdict. Its log, and any report of a failure, go to the new folder `results`."""
    results.mkdir(parents=True)
    log = results / "log"
    pattern = "/".join(f"^{re.escape(part)}$" for part in test.split("/"))
    flags = ["-test.v", "-test.timeout=15m", f"-test.run={pattern}", f"-bin-dir={built.programs}"]
    env = {name: os.environ[name] for name in ("PATH", "ETCD_RUNTIME", "EXPECT_DEBUG") if name in os.environ}
    with tempfile.TemporaryDirectory() as scratch, log.open("w") as output:
        done = subprocess.run(
            [*ISOLATED, built.test_program, *flags],
            cwd=built.source / built.suite.package,
            env={**env, **built.suite.env, "TMPDIR": scratch, "RESULTS_DIR": str(results)},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            check=False,
        )
    verdict, line = judge(built.suite, test, done.returncode, log.read_text(errors="replace"))
    hint = f"  see {log}\n" if verdict is Verdict.UNEXPECTED else ""
    print(f"{verdict:20} {line}\n{hint}", end="", flush=True)
    return verdict


def run_suite(built: Build, arguments: argparse.Namespace, results: Path) -> Counter[Verdict]:
    tests = list(filter(arguments.run.search, list_tests(built))) * arguments.rounds
    folders = [results / f"{number}-{test.replace('/', '-')}" for number, test in enumerate(tests, 1)]
    with ThreadPoolExecutor(arguments.jobs) as pool:
        return Counter(pool.map(lambda test, folder: run_test(built, test, folder), tests, folders))


def main() -> int:
    arguments = parse_arguments()
    if subprocess.run([*ISOLATED, "true"], check=False).returncode:
        sys.exit("cannot create namespaces: allow unprivileged user namespaces, or run as root")
    results = WORK / "results" / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    total = Counter[Verdict]()
    for suite in SUITES:
        if arguments.suite and suite.name not in arguments.suite:
            continue
        folder = results / suite.name
        folder.mkdir(parents=True)
        print(f"{suite.name}, of {suite.module.path} {suite.module.version}, logs to {folder}", flush=True)
        verdicts = run_suite(build(suite, arguments.programs, folder / "bin"), arguments, folder)
        counts = ", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common())
        print(f"{suite.name}: {counts or 'no test matches'}\n", flush=True)
        total += verdicts
    if not total or total[Verdict.UNEXPECTED]:
        return 1
    return 3 if total[Verdict.SLOW] or total[Verdict.KEPT_UP] else 0


if __name__ == "__main__":
    sys.exit(main())
