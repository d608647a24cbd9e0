"""Consistent reads from kube-apiserver's cache, with and without writes to other keys."""

import json
import os
import random
import statistics
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from itertools import count, cycle
from pathlib import Path
from queue import LifoQueue

import cluster
import frontends
import network
from report import Cell, Figures, Table
from sandbox import RunError, Sandbox

# Each has a cache and a watch stream of its own in the API server.
RESOURCES = [
    *("configmaps", "secrets", "pods", "podtemplates", "serviceaccounts"),
    *("limitranges", "resourcequotas", "replicationcontrollers", "persistentvolumeclaims", "services"),
]
CONNECTIONS = 16
# A single writer would miss its rate where a put takes a few milliseconds.
WRITERS = 4

TABLE = Table("Consistent reads at kube-apiserver", ("members", "reads", "other writes"))


class Reader:
    """Its lists are of an empty namespace. Each pattern runs for some seconds, and returns its latencies."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.idle: LifoQueue[HTTPConnection] = LifoQueue()
        for _ in range(CONNECTIONS):
            self.idle.put(sandbox.enter_context(closing(frontends.connect_to_apiserver())))
            # Handshakes and first requests are not to be measured.
            self.list_all(RESOURCES[self.idle.qsize() % len(RESOURCES)])

    def list_all(self, resource: str) -> float:
        return self.read(f"/api/v1/namespaces/empty/{resource}")

    def read(self, path: str) -> float:
        connection, start = self.idle.get(), time.monotonic()
        try:
            request(connection, path, None, frontends.APISERVER_HEADERS)
            return time.monotonic() - start
        finally:
            self.idle.put(connection)

    def in_sequence(self, seconds: float) -> list[float]:
        """The pause lets a write come between most lists. Without one, a list has nothing to wait for."""
        latencies, end = [], time.monotonic() + seconds
        while time.monotonic() < end:
            latencies.append(self.list_all(RESOURCES[0]))
            time.sleep(0.01)
        return latencies

    def at_random(self, seconds: float) -> list[float]:
        with ThreadPoolExecutor(CONNECTIONS) as pool:
            return list(pool.map(self.list_all, (RESOURCES[0] for _ in poisson(30, seconds, seed=WRITERS))))

    def get_at_random(self, seconds: float) -> list[float]:
        """From Kubernetes 1.38 on, the cache also serves single objects."""
        with ThreadPoolExecutor(CONNECTIONS) as pool:
            return list(pool.map(self.read, ("/api/v1/namespaces/default" for _ in poisson(30, seconds, seed=WRITERS))))

    def sporadically(self, seconds: float) -> list[float]:
        resources = cycle(RESOURCES)
        return [self.list_all(next(resources)) for _ in arrivals(count(0, 1 / len(RESOURCES)), seconds)]


PATTERNS = {
    "one list after another": Reader.in_sequence,
    "30 lists a second, at random": Reader.at_random,
    "30 gets a second, at random": Reader.get_at_random,
    "lists of ten resources, each once a second": Reader.sporadically,
}


@dataclass(frozen=True)
class Experiment:
    program: str
    size: int
    seconds: float
    rate: int

    @property
    def name(self) -> str:
        return f"reads-{self.size}"

    def measure(self, sandbox: Sandbox, server: cluster.Server) -> Figures:
        network.create(self.size)
        members = cluster.start(sandbox, server, self.size)
        apiserver = frontends.start_apiserver(sandbox, members, self.program, watch_cache=True)
        reader = Reader(sandbox)
        figures: Figures = {}
        for name, pattern in PATTERNS.items():
            for rate in 0, self.rate:
                with ThreadPoolExecutor(WRITERS) as pool:
                    before = cpu_seconds(apiserver)
                    schedules = [poisson(rate / WRITERS, self.seconds, seed) for seed in range(WRITERS)]
                    writes = pool.map(write, cycle(members), schedules)
                    latencies = pattern(reader, self.seconds)
                    cpu = cpu_seconds(apiserver) - before
                columns = {
                    "median, ms": f"{1000 * statistics.median(latencies):.1f}",
                    "p90, ms": f"{1000 * sorted(latencies)[len(latencies) * 9 // 10]:.1f}",
                    "API server's CPU per read, ms": f"{1000 * cpu / len(latencies):.1f}",
                    "writes a second": f"{sum(writes) / self.seconds:.0f}",
                }
                row = (str(self.size), name, "yes" if rate else "no")
                figures |= {Cell(TABLE, row, column): text for column, text in columns.items()}
        return figures


def write(member: cluster.Member, schedule: Iterator[None]) -> int:
    """Writes past the API server, whose CPU time is then that of the reads. Returns the number of writes."""
    body, writes = json.dumps({"key": cluster.encode("/other"), "value": cluster.encode("value")}), 0
    with closing(HTTPConnection(member.address, cluster.CLIENT_PORT, timeout=5)) as connection:
        for _ in schedule:
            request(connection, "/v3/kv/put", body, {})
            writes += 1
    return writes


def request(connection: HTTPConnection, path: str, body: str | None, headers: dict[str, str]) -> None:
    try:
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        text = response.read().decode()
    except HTTPException as error:
        raise RunError(f"{path}: {error!r}") from error
    if response.status != 200:
        raise RunError(f"{path}: {text}")


def poisson(rate: float, seconds: float, seed: int) -> Iterator[None]:
    """Random arrivals with exactly this mean rate. They are the same for every server."""
    generator = random.Random(seed)
    return arrivals(sorted(generator.uniform(0, seconds) for _ in range(round(rate * seconds))), seconds)


def arrivals(times: Iterable[float], seconds: float) -> Iterator[None]:
    """Yields at each of these times after its start. A caller that is late catches up, until the seconds are over."""
    start = time.monotonic()
    for due in times:
        elapsed = time.monotonic() - start
        if max(due, elapsed) >= seconds:
            return
        time.sleep(max(0, due - elapsed))
        yield


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
