"""Runs one test in namespaces of its own, and records whether it started a program of keel's."""

import os
import shlex
import subprocess
import tempfile
from pathlib import Path

from build import Build
from suites import ETCD_TESTS, HOST, LAST_RELEASE
from verdicts import Run

PROGRAMS = ("etcd", "etcdctl", "etcdutl")
# An API server needs a default route. The rule keeps anything from being sent along it.
NETWORK = (
    f"ip link set lo up && ip address add {HOST} dev lo && ip route add default via {HOST} && ip rule add unreachable"
)
# All tests use the same ports, so each gets a network. Its PID namespace ends the servers that it leaves behind.
ISOLATED = (
    *("setpriv", "--pdeathsig=KILL", "unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"),
    *("sh", "-c", f'{NETWORK} && exec "$@"', "sh"),
)


def launch(built: Build, selection: str, keel: Path, results: Path) -> Run:
    """Runs the test program with the flag `selection`.

    Its log, and any report of a failure, go to the new folder `results`.
    """
    programs, log, mark = results / "bin", results / "log", results / "keel-ran"
    write_programs(built, keel, programs, mark)
    flags = ["-test.v", "-test.timeout=30m", selection]
    if built.suite.module is ETCD_TESTS:
        flags.append(f"-bin-dir={programs}")
    env = {name: os.environ[name] for name in ("ETCD_RUNTIME", "EXPECT_DEBUG") if name in os.environ}
    env |= {**built.suite.env, "PATH": f"{programs}:{os.environ['PATH']}", "RESULTS_DIR": str(results)}
    with tempfile.TemporaryDirectory() as scratch, log.open("w") as output:
        done = subprocess.run(
            [*ISOLATED, built.test_program, *flags],
            cwd=built.source,
            env={**env, "TMPDIR": scratch},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            check=False,
        )
    return Run(done.returncode, log.read_text(errors="replace"), mark.exists())


def write_programs(built: Build, keel: Path, programs: Path, mark: Path) -> None:
    programs.mkdir(parents=True)
    scripts = {name: f": >{shlex.quote(str(mark))}; {execute(keel / name)}" for name in PROGRAMS}
    if built.etcd and built.suite.beside is LAST_RELEASE:
        scripts["etcd-last-release"] = execute(built.etcd)
    if built.etcd and built.suite.etcds:
        scripts["etcd"] = mixed_server(scripts["etcd"], execute(built.etcd), built.suite.etcds)
    for name, script in scripts.items():
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)


def execute(program: Path) -> str:
    return f'exec {shlex.quote(str(program))} "$@"'


def mixed_server(keel: str, etcd: str, etcds: int) -> str:
    """Picks the server by the member's number. etcd's own way of mixing leaves most clusters unmixed."""
    return f"""case $1 in
  --name=*-test-[0-{etcds - 1}]) {etcd} ;;
  --name=*-test-[0-9] | --version) {keel} ;;
esac
echo "expected the name of a member, not $1" >&2
exit 1"""
