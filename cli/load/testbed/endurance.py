"""Three members with an archive under Kubernetes' kind of load, for long enough to show what grows."""

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

import cluster
import network
from report import Cell, Figures, Table
from sandbox import SCRATCH, RunError, Sandbox, polls, run

SIZE = 3
PERIODS = 6
MEGABYTE = 1_000_000

TABLE = Table("The most that a member has used in each period", ("until minute",))


@dataclass(frozen=True)
class Experiment:
    program: list[str]
    seconds: float
    rate: int
    name: str = "endurance"

    def measure(self, sandbox: Sandbox, server: cluster.Server) -> Figures:
        members = start(sandbox, server)
        endpoints = [member.endpoint for member in members]
        load = sandbox.spawn("load", [*self.program, f"-rate={self.rate}", *endpoints], piped=True)
        assert load.stdin
        assert load.stdout
        figures: Figures = {}
        for period in range(1, PERIODS + 1):
            samples: list[dict[str, int]] = []
            for _ in polls(self.seconds / PERIODS):
                if load.poll() is not None:
                    raise RunError("a call has failed: see load.log")
                samples += [usage(at, member) for at, member in enumerate(members)]
            load.stdin.write(b"\n")
            load.stdin.flush()
            peaks = {column: str(max(sample[column] for sample in samples)) for column in samples[0]}
            peaks["p99 of updates, ms"] = load.stdout.readline().decode().strip()
            peaks["archive, MB"] = str(shutil.disk_usage(SCRATCH / "archive").used // MEGABYTE)
            sandbox.note("run", str(peaks))
            row = (f"{self.seconds * period / PERIODS / 60:g}",)
            figures |= {Cell(TABLE, row, column): text for column, text in peaks.items()}
        return figures


def start(sandbox: Sandbox, server: cluster.Server) -> list[cluster.Member]:
    network.create(SIZE)
    for folder in [*map(cluster.volume, range(SIZE)), SCRATCH / "archive"]:
        folder.mkdir()
        run(f"mount -n -t tmpfs volume {folder}")
    # etcd ignores an unknown variable.
    command = ["env", f"ETCD_ARCHIVE_URL=file://{SCRATCH}/archive", *server.command]
    return cluster.start(sandbox, cluster.Server(server.label, command), SIZE)


def usage(index: int, member: cluster.Member) -> dict[str, int]:
    process = Path(f"/proc/{member.process.pid}")
    anonymous = re.search(r"RssAnon:\s*(\d+)", (process / "status").read_text())
    if not anonymous:
        raise RunError(f"{member.log.stem} has ended")
    return {
        "anonymous memory, MB": int(anonymous[1]) * 1024 // MEGABYTE,
        "descriptors": len(list((process / "fd").iterdir())),
        "disk, MB": shutil.disk_usage(cluster.volume(index)).used // MEGABYTE,
    }
