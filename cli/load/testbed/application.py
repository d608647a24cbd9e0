"""Drives one of the programs in `apps`, each of which holds several independent clients of one library.

A program reads commands from its input, and starts each at once, even while earlier ones are pending:

    open CLIENT ENDPOINTS    connect, keep the key lease/CLIENT on a lease of TTL seconds, and watch the key /ticks/now
    put CLIENT ID            write a key within TIMEOUT seconds; the Go program takes the value's size as a fourth word
    get CLIENT ID            read it, linearizably

It repeats renewals that fail. It reopens a watch too, unless its library does or its row says "one watch". It prints:

    opened CLIENT
    ok CLIENT ID
    event CLIENT VALUE
    ended CLIENT REASON      a stream has ended
    error CLIENT REASON

TTL, TIMEOUT and PASSWORD are environment variables. IDs and watched values are times of the monotonic clock.
"""

import json
import math
import os
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from apps.kinds import KINDS, Kind
from cluster import Member, encode
from sandbox import RunError, Sandbox, until

LEASE_SECONDS = 10


@dataclass
class Call:
    verb: str
    client: str
    # When it was due. A call that begins late is that much slower.
    start: float
    # It stays infinite unless the call succeeds.
    latency: float = math.inf
    succeeded: threading.Event = field(default_factory=threading.Event)

    def succeed(self) -> None:
        self.latency = time.monotonic() - self.start
        self.succeeded.set()


class Application:
    def __init__(
        self,
        sandbox: Sandbox,
        name: str,
        command: Sequence[str],
        timeout: int,
        password: str = "",
        lease_seconds: int = LEASE_SECONDS,
    ) -> None:
        self.sandbox = sandbox
        self.name = name
        self.clients: list[str] = []
        self.calls: dict[str, Call] = {}
        # When the newest value that each client's watch has delivered was written.
        self.watched: dict[str, float] = {}
        self.ended_streams = 0
        self.errors = 0
        env = {"TTL": str(lease_seconds), "TIMEOUT": str(timeout), "PASSWORD": password}
        self.process = sandbox.spawn(name, command, env, piped=True)
        assert self.process.stdin
        self.input = self.process.stdin.fileno()
        # A program that has stopped reading must not hold up the schedule.
        os.set_blocking(self.input, False)
        threading.Thread(target=self.read, daemon=True).start()

    def open(self, endpoints: Mapping[str, Sequence[str]]) -> None:
        """Opens a client of each name."""
        for client, its_endpoints in endpoints.items():
            self.send(f"open {client} {','.join(its_endpoints)}")

        def opened() -> bool:
            self.check_running()
            return endpoints.keys() <= set(self.clients)

        until(f"the clients of {self.name} are open", opened, 120)

    def keep_calling(self, per_second: float, turns: Iterator[tuple[str, str]]) -> None:
        """Begins calls on a schedule, whether or not earlier ones have ended. Each turn is a verb and a client."""
        self.sandbox.on_schedule(per_second, lambda due: self.begin(Call(*next(turns), due)))

    def put(self, client: str, value_bytes: int) -> Call:
        return self.begin(Call("put", client, time.monotonic()), value_bytes)

    def begin(self, call: Call, value_bytes: int = 16) -> Call:
        self.calls[str(call.start)] = call
        # A call that the program does not take has failed. A pipe takes so short a line whole or not at all.
        with suppress(BlockingIOError):
            self.send(f"{call.verb} {call.client} {call.start} {value_bytes}")
        return call

    def calls_between(self, start: float, end: float) -> list[Call]:
        return [call for call in self.calls.copy().values() if start <= call.start < end]

    def check_running(self) -> None:
        if self.process.poll() is not None:
            raise RunError(f"{self.name} has exited")

    def send(self, line: str) -> None:
        self.check_running()
        os.write(self.input, f"{line}\n".encode())

    def read(self) -> None:
        assert self.process.stdout
        for line in map(bytes.decode, self.process.stdout):
            match line.split():
                case ["opened", client]:
                    self.clients.append(client)
                case ["ok", _, call_id]:
                    self.calls[call_id].succeed()
                case ["event", client, value]:
                    self.watched[client] = float(value)
                case [kind, *_]:
                    self.ended_streams += kind == "ended"
                    self.errors += kind == "error"
                    self.sandbox.note(self.name, line.rstrip())


def feed_watches(sandbox: Sandbox, member: Member) -> None:
    sandbox.every(1, lambda: member.try_call("kv/put", key=encode("/ticks/now"), value=encode(str(time.monotonic()))))


def feed_kubernetes_watches(sandbox: Sandbox, member: Member) -> None:
    """Writes past the API server, whose failed updates would otherwise look like silent watches."""

    def put(kind: Kind) -> object:
        metadata = {"name": "tick", "namespace": "default", "annotations": {"written": str(time.monotonic())}}
        key = f"/registry/{kind.resource}/default/tick"
        value = json.dumps({"apiVersion": kind.version, "kind": kind.name, "metadata": metadata})
        return {"request_put": {"key": encode(key), "value": encode(value)}}

    sandbox.every(1, lambda: member.try_call("kv/txn", success=[put(kind) for kind in KINDS]))


def wait_for(calls: Sequence[Call], timeout: float) -> None:
    """Waits until each call has succeeded, or is as old as the timeout."""
    for call in calls:
        call.succeeded.wait(call.start + timeout - time.monotonic())
