"""Measures servers of etcd's API with real clients, faults and distances, and prints Markdown tables. It needs root."""

import argparse
import multiprocessing
import os
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Iterator
from fnmatch import fnmatch
from pathlib import Path

import clients
import distances
import endurance
import install
import reads
import report
import runs
import shadow
import sites
from cluster import Server
from faults import Fault


def main() -> int:
    arguments = parser()
    options = arguments.parse_args()
    figures: dict[str, report.Figures] = {server.label: {} for server in options.server}
    if len(figures) < len(options.server):
        arguments.error("each server needs a label of its own")
    plan = [(experiment, server, options.logs) for experiment in options.plan(options) for server in options.server]
    # A run moves its process into new namespaces, so no process is used twice.
    with multiprocessing.get_context("spawn").Pool(options.jobs, maxtasksperchild=1) as pool:
        results = pool.starmap(runs.run, plan, chunksize=1)
    for (_, server, _), result in zip(plan, results, strict=True):
        figures[server.label].update(result)
    print(report.markdown(figures))
    return 0 if all(results) else 1


def plan_clients(options: argparse.Namespace) -> Iterator[runs.Experiment]:
    rows = [row for row in clients.ROWS if row.name in options.rows and row.name not in options.skip]
    needed = {"go", *(row.app for row in rows), *("apiserver" for row in rows if row.is_kubernetes)}
    programs = {name: build(options.cache) for name, build in install.PROGRAMS.items() if name in needed}
    for fault in options.faults:
        for password in False, True:
            if group := [row for row in rows if row.password == password]:
                yield clients.Experiment(
                    programs, group, Fault(fault), options.leader, options.seconds, options.rate, options.backlog
                )


def plan_distances(options: argparse.Namespace) -> Iterator[runs.Experiment]:
    program = install.go(options.cache)
    for round_trip in options.round_trips:
        yield distances.Experiment(program, round_trip, options.seconds, options.values)


def plan_sites(options: argparse.Namespace) -> Iterator[runs.Experiment]:
    program = install.go(options.cache)
    for layout in sites.LAYOUTS:
        if layout.name in options.layouts:
            yield from (sites.Experiment(program, layout, lost, options.seconds) for lost in options.lost)


def plan_endurance(options: argparse.Namespace) -> Iterator[runs.Experiment]:
    yield endurance.Experiment(install.go(options.cache, "control_plane"), options.seconds, options.rate)


def plan_reads(options: argparse.Namespace) -> Iterator[runs.Experiment]:
    (program,) = install.apiserver(options.cache, options.kubernetes)
    for size in options.members:
        yield reads.Experiment(program, size, options.seconds, options.rate)


def plan_shadow(options: argparse.Namespace) -> Iterator[runs.Experiment]:
    yield shadow.Experiment(install.apiserver(options.cache)[0], options.keel, options.seconds)


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(prog="testbed", description=__doc__)
    commands = top.add_subparsers(required=True)

    def command(name: str, summary: str | None, seconds: int, least: int = clients.SILENCE) -> argparse.ArgumentParser:
        new = commands.add_parser(name, help=summary, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
        kept = install.ROOT / "target/tmp/testbed"
        new.add_argument("--server", type=parse_server, action="append", required=True, metavar="'LABEL=PROGRAM FLAGS'")
        new.add_argument("--jobs", type=int, default=1, help="runs side by side")
        new.add_argument("--seconds", type=seconds_above(least), default=seconds, help="length of the fault or load")
        new.add_argument("--cache", type=absolute, default=kept, help="folder for the clients")
        new.add_argument("--logs", type=absolute, default=kept / "logs", help="folder for each run's logs")
        return new

    it = command("clients", clients.__doc__, seconds=18)
    it.set_defaults(plan=plan_clients)
    add_selection(it, "--rows", [row.name for row in clients.ROWS], "*")
    add_selection(it, "--skip", [row.name for row in clients.ROWS], "")
    add_selection(it, "--faults", list(Fault), "cut-off,*-disk,dead,apart-*")
    it.add_argument("--leader", action="store_true", help="the victim is the leader, not a follower")
    it.add_argument("--rate", type=float, default=10, help="calls per second in each row")
    it.add_argument("--backlog", type=int, default=0, help="MB to write as the fault begins, to exhaust a relay")

    it = command("distances", distances.__doc__, seconds=30)
    it.set_defaults(plan=plan_distances)
    it.add_argument("--round-trips", type=numbers, default="20,80,170,300", help="in ms")
    it.add_argument("--values", type=int, default=3, help="values of 1 MB that each member takes in a round")

    it = command("sites", sites.__doc__, seconds=20)
    it.set_defaults(plan=plan_sites)
    add_selection(it, "--layouts", [layout.name for layout in sites.LAYOUTS], "*")
    add_selection(it, "--lost", ["none", *sites.PRIORITIES], "*")

    it = command("endurance", endurance.__doc__, seconds=3600)
    it.set_defaults(plan=plan_endurance)
    it.add_argument("--rate", type=int, default=100, help="updates per second")

    it = command("reads", reads.__doc__, seconds=4, least=1)
    it.set_defaults(plan=plan_reads)
    it.add_argument("--members", type=numbers, default="1,3", help="sizes of the clusters")
    it.add_argument("--rate", type=int, default=200, help="other writes per second")
    it.add_argument("--kubernetes", default=install.KUBERNETES, help="the version of the API server")

    it = command("shadow", shadow.__doc__, seconds=20)
    it.set_defaults(plan=plan_shadow)
    it.add_argument("--keel", type=absolute, required=True, help="the shadow's program, with etcdctl beside it")
    return top


def add_selection(command: argparse.ArgumentParser, flag: str, names: list[str], default: str) -> None:
    def select(text: str) -> list[str]:
        patterns = text.split(",") if text else []
        for pattern in patterns:
            if not any(fnmatch(name, pattern) for name in names):
                raise argparse.ArgumentTypeError(f"{pattern} matches none of {', '.join(names)}")
        return [name for name in names if any(fnmatch(name, pattern) for pattern in patterns)]

    command.add_argument(flag, type=select, default=default, metavar="GLOB,...", help=", ".join(names))


def parse_server(text: str) -> Server:
    label, _, command = text.partition("=")
    words = shlex.split(command)
    if not (words and re.fullmatch(r"\w[\w .-]*", label)):
        raise argparse.ArgumentTypeError("expected LABEL=PROGRAM, and optionally flags")
    if not (program := shutil.which(words[0])):
        raise argparse.ArgumentTypeError(f"{words[0]} is not a program")
    return Server(label, [os.path.abspath(program), *words[1:]])


def seconds_above(minimum: int) -> Callable[[str], float]:
    def seconds(text: str) -> float:
        if float(text) <= minimum:
            raise argparse.ArgumentTypeError(f"a measurement needs more than {minimum} s")
        return float(text)

    return seconds


def numbers(text: str) -> list[int]:
    return [int(word) for word in text.split(",")]


def absolute(text: str) -> Path:
    return Path(text).resolve()


if __name__ == "__main__":
    sys.exit(main())
