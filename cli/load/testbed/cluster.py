"""Starts members, and administers them through the JSON gateway."""

import base64
import json
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import network
from sandbox import SCRATCH, RunError, Sandbox, polls, until

CLIENT_PORT, PEER_PORT, METRICS_PORT = 2379, 2380, 2381
PASSWORD = "testbed"


@dataclass(frozen=True)
class Server:
    """A program under test, with its extra flags."""

    label: str
    command: list[str]


def volume(member: int) -> Path:
    return SCRATCH / f"volume{member}"


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Member:
    def __init__(self, sandbox: Sandbox, server: Server, index: int, size: int, priority: int | None) -> None:
        self.address = network.address(index)
        self.endpoint = f"{self.address}:{CLIENT_PORT}"
        self.log = sandbox.logs / f"m{index}.log"
        self.headers: dict[str, str] = {}
        peers = [f"http://{network.address(peer)}:{PEER_PORT}" for peer in range(size)]
        flags = [
            f"--name=m{index}",
            f"--data-dir={volume(index)}/data",
            f"--listen-client-urls=http://{self.endpoint}",
            f"--advertise-client-urls=http://{self.endpoint}",
            f"--listen-metrics-urls=http://{self.address}:{METRICS_PORT}",
            f"--listen-peer-urls={peers[index]}",
            f"--initial-advertise-peer-urls={peers[index]}",
            "--initial-cluster=" + ",".join(f"m{peer}={url}" for peer, url in enumerate(peers)),
            # All members and clients share a few cores, which logins should not occupy.
            "--bcrypt-cost=4",
        ]
        # etcd ignores an unknown variable, but refuses an unknown flag.
        env = {} if priority is None else {"ETCD_LEADER_PRIORITY": str(priority)}
        self.process = sandbox.spawn(self.log.stem, [*network.enter(index), *server.command, *flags], env)

    def fetch(self, port: int, path: str, body: str | None = None, timeout: float = 2) -> str | None:
        """The body of the response, or None after any failure."""
        try:
            with closing(HTTPConnection(self.address, port, timeout=timeout)) as connection:
                connection.request("POST" if body else "GET", path, body, self.headers)
                response = connection.getresponse()
                return response.read().decode() if response.status == 200 else None
        except (OSError, HTTPException):
            return None

    def try_call(self, method: str, **request: object) -> Any:
        return json.loads(self.fetch(CLIENT_PORT, f"/v3/{method}", json.dumps(request)) or "null")

    def call(self, method: str, **request: object) -> Any:
        """Repeats a call until it succeeds."""
        for _ in polls(30):
            if (response := self.try_call(method, **request)) is not None:
                return response
            if self.process.poll() is not None:
                break
        raise RunError(f"{self.log.stem} does not serve {method}")

    def leads(self) -> bool:
        status = self.call("maintenance/status")
        return bool(status.get("leader") == status["header"]["member_id"])

    def term(self) -> int:
        return int(self.call("maintenance/status")["raftTerm"])

    def calls_started(self, methods: Sequence[str]) -> list[float]:
        """How many calls of each gRPC method this member has received."""
        metrics = self.fetch(METRICS_PORT, "/metrics", timeout=10)
        if metrics is None:
            raise RunError(f"{self.log.stem} serves no metrics")
        lines = [line for line in metrics.splitlines() if line.startswith("grpc_server_started_total")]
        return [sum(float(line.split()[-1]) for line in lines if f'method="{name}"' in line) for name in methods]


def start(sandbox: Sandbox, server: Server, size: int, priorities: Sequence[int] = ()) -> list[Member]:
    """Starts a cluster that its first member leads."""
    members = [Member(sandbox, server, at, size, priorities[at] if priorities else None) for at in range(size)]
    ids = [member.call("kv/range", key=encode("key"))["header"]["member_id"] for member in members]

    def transfer() -> bool:
        for leader in filter(Member.leads, members[1:]):
            leader.try_call("maintenance/transfer-leadership", targetID=ids[0])
        return members[0].leads()

    until("the first member leads", transfer)
    return members


def wait_until_serving(members: Sequence[Member]) -> None:
    for member in members:
        member.call("kv/range", key=encode("key"))


def require_password(members: Sequence[Member]) -> None:
    members[0].call("auth/user/add", name="root", password=PASSWORD)
    members[0].call("auth/user/grant", user="root", role="root")
    members[0].call("auth/enable")
    for member in members:
        member.headers["Authorization"] = member.call("auth/authenticate", name="root", password=PASSWORD)["token"]
