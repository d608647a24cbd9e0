"""A cluster across sites A, B and C: its latencies, the loss of a site, and the site's return."""

import itertools
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import cluster
import network
from application import Application, Call, wait_for
from report import Cell, Figures, Table, latency_ms
from sandbox import Sandbox, polls

PRIORITIES = {"A": 100, "B": 50, "C": 0}
LOCAL_ROUND_TRIP_MS = 0.2
LINK_BYTES_PER_SECOND = 100_000_000
CALLS_PER_SECOND = 30
# These are in seconds. Latencies are measured for SAMPLE before a loss, and at its end.
SAMPLE, TIMEOUT, RETURN_LIMIT = 4, 2, 25


@dataclass(frozen=True)
class Layout:
    name: str
    # The site of each member.
    sites: str
    round_trips_ms: Mapping[str, int]

    def round_trip_ms(self, a: int, b: int) -> float:
        return self.round_trips_ms.get("".join(sorted(self.sites[a] + self.sites[b])), LOCAL_ROUND_TRIP_MS)

    @property
    def table(self) -> Table:
        trips = ", ".join(f"{'-'.join(pair)} {ms} ms" for pair, ms in self.round_trips_ms.items())
        return Table(f"Members at {', '.join(self.sites)}, with round trips of {trips}", ("lost site",))


LAYOUTS = [
    # Data centres in two neighbouring cities, and a tie-breaker elsewhere on the continent.
    Layout("two-sites", "AABBC", {"AB": 10, "AC": 30, "BC": 36}),
    # The east and west coasts of North America, and western Europe.
    Layout("three-regions", "ABC", {"AB": 65, "AC": 80, "BC": 140}),
]


@dataclass(frozen=True)
class Experiment:
    program: list[str]
    layout: Layout
    # A site, or "none".
    lost: str
    seconds: float

    @property
    def name(self) -> str:
        return f"{self.layout.name}-{self.lost}"

    def measure(self, sandbox: Sandbox, server: cluster.Server) -> Figures:
        sites = self.layout.sites
        network.create(len(sites))
        network.delay(sandbox, len(sites), self.layout.round_trip_ms, LINK_BYTES_PER_SECOND)
        members = cluster.start(sandbox, server, len(sites), [PRIORITIES[site] for site in sites])
        located = dict(zip(members, sites, strict=True))
        app = Application(sandbox, "clients", self.program, TIMEOUT)
        app.open({site: [member.endpoint for member in members if located[member] == site] for site in PRIORITIES})
        app.keep_calling(CALLS_PER_SECOND, itertools.cycle(itertools.product(["put", "get"], PRIORITIES)))
        time.sleep(SAMPLE)

        if self.lost in PRIORITIES:
            figures = self.lose_site(sandbox, app, located)
        else:
            figures = {"gap, s": "-", "leader": leading_site(located), **latencies(app), "A leads again, s": "-"}
        return {Cell(self.layout.table, (self.lost,), column): text for column, text in figures.items()}

    def lose_site(self, sandbox: Sandbox, app: Application, located: Mapping[cluster.Member, str]) -> dict[str, str]:
        survivors = {member: site for member, site in located.items() if site != self.lost}
        network.cut_off(at for at, site in enumerate(self.layout.sites) if site == self.lost)
        sandbox.note("run", f"site {self.lost} is cut off")
        start = time.monotonic()
        time.sleep(self.seconds)
        puts = [call for call in app.calls_between(start - TIMEOUT, time.monotonic()) if call.verb == "put"]
        gap = max(longest_gap([put for put in puts if put.client == site]) for site in survivors.values())
        figures = {"gap, s": f"{gap:.1f}", "leader": leading_site(survivors), **latencies(app)}

        network.reconnect()
        sandbox.note("run", f"site {self.lost} is back")
        return {**figures, "A leads again, s": "-" if figures["leader"] == "A" else await_return(located)}


def leading_site(located: Mapping[cluster.Member, str]) -> str:
    return "".join(site for member, site in located.items() if member.leads()) or "none"


def await_return(located: Mapping[cluster.Member, str]) -> str:
    return next((f"{waited:.0f}" for waited in polls(RETURN_LIMIT) if leading_site(located) == "A"), f">{RETURN_LIMIT}")


def longest_gap(calls: Sequence[Call]) -> float:
    """The longest time without a success, from the first call until now."""
    successes = sorted(call.start + call.latency for call in calls if call.succeeded.is_set())
    return max(later - earlier for earlier, later in itertools.pairwise([calls[0].start, *successes, time.monotonic()]))


def latencies(app: Application) -> dict[str, str]:
    """The medians of the latest calls at each site."""
    now = time.monotonic()
    calls = app.calls_between(now - SAMPLE, now)
    wait_for(calls, TIMEOUT)
    return {
        f"{verb} at {site}, ms": latency_ms((call for call in calls if (call.verb, call.client) == (verb, site)), 0.5)
        for verb, site in itertools.product(["put", "get"], PRIORITIES)
    }
