"""Three healthy members far apart, under a bulk load that fills their links."""

import itertools
import time
from dataclasses import dataclass

import cluster
import network
from application import Application, Call, feed_watches, wait_for
from report import Cell, Figures, Table, latency_ms, percent_served
from sandbox import Sandbox

SIZE = 3
MEGABYTE = 1_000_000
LINK_BYTES_PER_SECOND = 4 * MEGABYTE
SMALL_PUTS_PER_SECOND = 10
# In seconds. Members give up a request after 7 s.
TIMEOUT = 8

TABLE = Table("Healthy members under a bulk load", ("round trip, ms",))


@dataclass(frozen=True)
class Experiment:
    program: list[str]
    round_trip_ms: int
    seconds: float
    values_per_round: int

    @property
    def name(self) -> str:
        return f"{self.round_trip_ms}ms"

    def measure(self, sandbox: Sandbox, server: cluster.Server) -> Figures:
        network.create(SIZE)
        network.delay(sandbox, SIZE, lambda _a, _b: self.round_trip_ms, LINK_BYTES_PER_SECOND)
        members = cluster.start(sandbox, server, SIZE)
        small, bulk = (Application(sandbox, name, self.program, TIMEOUT) for name in ("small", "bulk"))
        for app in small, bulk:
            app.open({f"{app.name}-{at}": [member.endpoint] for at, member in enumerate(members)})
        feed_watches(sandbox, members[0])
        small.keep_calling(SMALL_PUTS_PER_SECOND, itertools.cycle(("put", client) for client in small.clients))

        first_term, start = members[0].term(), time.monotonic()
        sandbox.note("run", "the bulk load begins")
        values: list[Call] = []
        while (end := time.monotonic()) < start + self.seconds:
            values += [bulk.put(client, MEGABYTE) for client in bulk.clients * self.values_per_round]
            wait_for(values, TIMEOUT)
        puts = small.calls_between(start, end)
        wait_for(puts, TIMEOUT)

        figures = {
            "small puts served, %": percent_served(puts, TIMEOUT),
            "their median, ms": latency_ms(puts, 0.5),
            "p99, ms": latency_ms(puts, 0.99),
            "bulk MB/s": f"{sum(value.succeeded.is_set() for value in values) / (end - start):.1f}",
            "elections": str(max(member.term() for member in members) - first_term),
            "ended streams": str(small.ended_streams + bulk.ended_streams),
        }
        return {Cell(TABLE, (str(self.round_trip_ms),), column): text for column, text in figures.items()}
