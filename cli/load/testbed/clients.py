"""What a fault among three members costs each client library, by the way it connects."""

import itertools
import random
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

import cluster
import faults
import frontends
import network
from application import (
    LEASE_SECONDS,
    Application,
    feed_kubernetes_watches,
    feed_watches,
)
from cluster import Member, Server
from report import Cell, Figures, Table, percent_served
from sandbox import RunError, Sandbox, until

SIZE = 3
CLIENTS_PER_ROW = 6
ATTEMPTS = 10
LARGE_VALUE_BYTES = 250_000
# These are in seconds. Calls count from GRACE after the fault, and clients give them up after TIMEOUT.
WARM_UP, GRACE, DEADLINE, TIMEOUT, SILENCE, RECOVERY = 3, 2, 1, 2, 5, 5

HEADINGS = ("client", "connects to")
SERVED = Table(f"Calls served within {DEADLINE} s, %", HEADINGS)
LOSSES = Table(f"Leases lost and silent watches, of {CLIENTS_PER_ROW} each", HEADINGS)


class Route(StrEnum):
    ALL = "all endpoints"
    TWO = "two endpoints"
    ONE = "one endpoint"
    SERVICE = "a Service"
    NGINX = "nginx"
    HAPROXY = "HAProxy"
    TRAEFIK = "Traefik"


@dataclass(frozen=True)
class Row:
    title: str
    app: str
    route: Route
    password: bool = False

    @property
    def name(self) -> str:
        return f"{'password' if self.password else self.app}-{self.route.name.lower()}"

    @property
    def is_kubernetes(self) -> bool:
        return self.app == "kubernetes"


# The Python libraries open a stream for each renewal. They come late, so that `place` does not count those
# streams for a row whose leases land at random members.
ROWS = [
    *(Row("Go", "go", route) for route in Route),
    Row("jetcd", "jetcd", Route.ALL),
    Row("Node's etcd3", "node", Route.ALL),
    Row("Rust's etcd-client", "rust", Route.ALL),
    Row("Rust's etcd-client", "rust", Route.SERVICE),
    Row("python-etcd3", "python", Route.SERVICE),
    Row("python-etcd3 with one watch", "naive_etcd3", Route.ONE),
    Row("aetcd with one watch", "aetcd", Route.ONE),
    Row("etcd3gw with one watch", "etcd3gw", Route.ONE),
    Row("Patroni", "patroni", Route.ALL),
    Row("kube-apiserver", "kubernetes", Route.ALL),
    *(Row("Go with a password", "go", route, password=True) for route in Route),
]


@dataclass(frozen=True)
class Experiment:
    """One fault. Either all rows have a password or none, since they share a cluster."""

    programs: Mapping[str, list[str]]
    rows: Sequence[Row]
    fault: faults.Fault
    at_leader: bool
    seconds: float
    calls_per_second: float
    backlog_megabytes: int

    @property
    def password(self) -> str:
        return cluster.PASSWORD if self.rows[0].password else ""

    @property
    def name(self) -> str:
        return f"{'leader' if self.at_leader else 'follower'}-{self.fault}{'-password' if self.password else ''}"

    @property
    def lease_seconds(self) -> int:
        """Libraries renew after a third of it. The rest must outlast a cut, or their phase would decide the result."""
        return max(LEASE_SECONDS, (faults.APART.get(self.fault, 0) + RECOVERY) * 3 // 2)

    def measure(self, sandbox: Sandbox, server: Server) -> Figures:
        index = 0 if self.at_leader else 1
        network.create(SIZE)
        faults.mount_volume(self.fault, index)
        members = cluster.start(sandbox, server, SIZE)
        victim, healthy = members[index], members[-1]
        if self.password:
            cluster.require_password(members)
        service = frontends.Service(sandbox, members)
        writer = Application(sandbox, "writer", self.programs["go"], TIMEOUT, self.password)
        writer.open({"writer": [healthy.endpoint]})
        apps = {row: self.place(sandbox, row, members, victim) for row in self.rows}

        feed_watches(sandbox, healthy)
        for row, app in apps.items():
            app.keep_calling(self.calls_per_second, turns(app.clients))
            if row.is_kubernetes:
                feed_kubernetes_watches(sandbox, healthy)
        until("all watches deliver", lambda: all(len(app.watched) == CLIENTS_PER_ROW for app in apps.values()))
        # Starting here gives the probes the same phase against the fault in each run.
        service.follow_readiness()
        warm_up(list(apps.values()))
        if victim.leads() != self.at_leader:
            raise RunError("the leader changed before the fault")

        def write() -> None:
            writer.put("writer", LARGE_VALUE_BYTES).succeeded.wait(0.25)

        if self.fault in faults.APART:
            # No server can serve meanwhile. What counts is how soon members and clients return with the network.
            sandbox.note("run", "all members are cut apart")
            faults.cut_apart(SIZE, faults.APART[self.fault])
        else:
            faults.inject(sandbox, self.fault, index, victim, write)
        start = time.monotonic()
        sandbox.note("run", "the measurement begins")
        for _ in range(self.backlog_megabytes * 1_000_000 // LARGE_VALUE_BYTES):
            write()
        if self.fault in faults.APART:
            cluster.wait_until_serving(members)
            # A new leader gives even an abandoned lease its whole time again.
            time.sleep(max(self.seconds, self.lease_seconds + GRACE))
        else:
            time.sleep(self.seconds)
        end = time.monotonic()
        time.sleep(DEADLINE)
        for app in apps.values():
            note_timeline(sandbox, app, start, end)
        return self.figures(apps, healthy, start, end)

    def place(self, sandbox: Sandbox, row: Row, members: list[Member], victim: Member) -> Application:
        """Opens a row's clients. Some libraries pick members at random, so it starts over if they miss the victim."""
        choices = self.endpoints(sandbox, row, members)
        endpoints = {f"{row.name}-{at}": choices[at % len(choices)] for at in range(CLIENTS_PER_ROW)}
        methods = ["Watch", "RangeStream" if row.is_kubernetes else "LeaseKeepAlive"]
        for _ in range(ATTEMPTS):
            app = Application(sandbox, row.name, self.programs[row.app], TIMEOUT, self.password, self.lease_seconds)
            before = victim.calls_started(methods)
            app.open(endpoints)
            streams = [new - old for old, new in zip(before, victim.calls_started(methods), strict=True)]
            sandbox.note("run", f"{row.name} at the victim: {dict(zip(methods, streams, strict=True))}")
            # etcd sometimes refuses the token of a watch that follows its login at another member.
            if all(streams) and not (row.password and app.errors):
                return app
            app.process.kill()
        raise RunError(f"{row.name} opens no streams at the victim")

    def endpoints(self, sandbox: Sandbox, row: Row, members: list[Member]) -> list[list[str]]:
        """Starts the row's front end, if any. Returns lists of endpoints for its clients to take in turn."""
        if row.is_kubernetes:
            return [[frontends.apiserver(sandbox, members, self.programs["apiserver"][0])]]
        match row.route:
            case Route.SERVICE:
                return [[frontends.Service.endpoint]]
            case Route.NGINX:
                return [[frontends.nginx(sandbox, members)]]
            case Route.HAPROXY:
                return [[frontends.haproxy(sandbox, members)]]
            case Route.TRAEFIK:
                return [[frontends.traefik(sandbox, members)]]
            case _:
                count = {Route.ALL: SIZE, Route.TWO: 2, Route.ONE: 1}[row.route]
                return [[members[(first + at) % SIZE].endpoint for at in range(count)] for first in range(SIZE)]

    def figures(self, apps: Mapping[Row, Application], healthy: Member, start: float, end: float) -> Figures:
        leased = healthy.call("kv/range", key=cluster.encode("lease/"), range_end=cluster.encode("lease0"))
        kept = {pair["key"] for pair in leased.get("kvs", [])}
        apart = faults.APART.get(self.fault)
        column = f"after {apart} s apart" if apart else self.fault.replace("-", " ")
        figures = {}
        for row, app in apps.items():
            lost = sum(cluster.encode(f"lease/{client}") not in kept for client in app.clients)
            silent = sum(written < end - SILENCE for written in app.watched.values())
            names = (row.title, row.route.value)
            figures[Cell(SERVED, names, column)] = percent_served(app.calls_between(start + GRACE, end), DEADLINE)
            figures[Cell(LOSSES, names, column)] = f"{'-' if row.is_kubernetes else lost}, {silent}"
        return figures


def turns(clients: Sequence[str]) -> Iterator[tuple[str, str]]:
    # Alternating verbs would fall in step with a library's round robin, and send all reads to one member.
    verbs = random.Random(0)
    return ((verbs.choice(["put", "get"]), client) for client in itertools.cycle(sorted(clients)))


def warm_up(apps: Sequence[Application]) -> None:
    """Waits until the healthy cluster serves every call, so that later misses are due to the fault."""
    time.sleep(DEADLINE)
    for _ in range(ATTEMPTS):
        time.sleep(frontends.PROBE_PERIOD)
        now = time.monotonic()
        recent = {app.name: app.calls_between(now - WARM_UP, now - DEADLINE) for app in apps}
        failing = [name for name, calls in recent.items() if any(call.latency > DEADLINE for call in calls)]
        if not failing:
            return
    raise RunError(f"calls are missed without a fault in {', '.join(failing)}; try fewer --jobs or a lower --rate")


def note_timeline(sandbox: Sandbox, app: Application, start: float, end: float) -> None:
    def missed(second: int) -> str:
        return str(sum(call.latency > DEADLINE for call in app.calls_between(start + second, start + second + 1)))

    before, after = (" ".join(map(missed, seconds)) for seconds in (range(-WARM_UP, 0), range(int(end - start))))
    sandbox.note("run", f"{app.name:16} calls missed each second: {before} FAULT {after}")
