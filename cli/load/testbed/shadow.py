"""A shadow of keel beside three servers under kube-apiserver, with a planted difference."""

import itertools
import json
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import cluster
import frontends
import network
from application import Call, wait_for
from cluster import CLIENT_PORT, PEER_PORT, Member, Server
from report import Cell, Figures, Table
from sandbox import RunError, Sandbox, until

VOTERS = 3
OBJECTS, WRITES_PER_SECOND = 100, 10
# In seconds, from the time at which a write is due.
TIMEOUT = 5
ORIGINAL, CHANGED = "the original value", "a different value!"
TABLE = Table("A shadow with a planted difference", ("what",))


class Shadow:
    def __init__(self, sandbox: Sandbox, program: Path, voters: Sequence[Member], version: str) -> None:
        self.sandbox, self.address = sandbox, network.address(VOTERS)
        self.url, peer = (f"http://{self.address}:{port}" for port in (CLIENT_PORT, PEER_PORT))
        self.command = [
            *network.enter(VOTERS),
            str(program),
            "--name=shadow",
            f"--data-dir={cluster.volume(VOTERS)}",
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            "--shadow-of=" + ",".join(voter.endpoint for voter in voters),
            "--shadow-interval=1s",
            f"--etcd-rollback={version}",
        ]
        self.process = sandbox.spawn("shadow", self.command)

    def report(self) -> Any:
        with suppress(OSError, HTTPException), closing(HTTPConnection(self.address, CLIENT_PORT, 5)) as connection:
            connection.request("GET", "/keel/shadow")
            return json.load(connection.getresponse())
        return {}

    def wait_for_count(self, name: str) -> None:
        until(f"the shadow counts {name}", lambda: self.report().get("counts", {}).get(name), 120)

    def plant_difference(self) -> None:
        """Changes the database of rollback mode, which has no checksums. The next start imports it."""
        self.process.terminate()
        self.process.wait()
        member = cluster.volume(VOTERS) / "member"
        database = member / "snap/db"
        database.write_bytes(database.read_bytes().replace(ORIGINAL.encode(), CHANGED.encode()))
        for own in "state", "log":
            shutil.rmtree(member / own)
        self.process = self.sandbox.spawn("shadow", self.command)


@dataclass(frozen=True)
class Experiment:
    apiserver: str
    keel: Path
    seconds: float
    name = "shadow"

    def measure(self, sandbox: Sandbox, server: Server) -> Figures:
        network.create(VOTERS + 1)
        version = subprocess.check_output([server.command[0], "--version"], text=True).split()[2]
        voters = cluster.start(sandbox, Server(server.label, server.command + corruption_checks(version)), VOTERS)
        frontends.start_apiserver(sandbox, voters, self.apiserver, "--etcd-compaction-interval=5s", watch_cache=True)
        until("an object is created", lambda: apply("planted", ORIGINAL))
        writes = keep_writing(sandbox, apply)
        term, versions = voters[0].term(), voters[0].fetch(CLIENT_PORT, "/version")

        shadow = Shadow(sandbox, self.keel, voters, version)
        time.sleep(self.seconds)
        shadow.wait_for_count("hashes_compared")
        until("the verdict is ready", lambda: shadow.report().get("verdict") == "ready")
        clean = self.show(sandbox, shadow)["counts"]

        shadow.plant_difference()
        shadow.wait_for_count("keys_different")
        shadow.wait_for_count("hashes_different")
        found = self.show(sandbox, shadow)
        for sent in signal.SIGSTOP, signal.SIGKILL:
            shadow.process.send_signal(sent)
            time.sleep(self.seconds / 2)
        alarms = voters[0].call("maintenance/alarm", action="GET").get("alarms", [])
        if alarms or voters[0].fetch(CLIENT_PORT, "/version") != versions:
            raise RunError(f"the cluster has another version, or alarms: {alarms}")
        voters[0].call("cluster/member/remove", ID=str(int(found["member_id"], 16)))
        counted = writes.copy()
        wait_for(counted, TIMEOUT)
        rows = {
            "equal hashes before it": clean["hashes_compared"],
            "equal keys before it": clean["keys_compared"],
            "the key that it reports": found["first_difference"]["key"],
            "corruption checks that asked it": voters[0].log.read_text().count("this member is a shadow"),
            "alarms": len(alarms),
            "elections": voters[0].term() - term,
            "failed writes": f"{sum(write.latency > TIMEOUT for write in counted)} of {len(counted)}",
        }
        return {Cell(TABLE, (what,), "result"): str(value) for what, value in rows.items()}

    def show(self, sandbox: Sandbox, shadow: Shadow) -> Any:
        """Appends the operator's screen to status.log, and returns the report."""
        etcdctl = str(self.keel.with_name("etcdctl"))
        sandbox.spawn("status", [etcdctl, f"--endpoints={shadow.url}", "shadow", "status"]).wait()
        return shadow.report()


def corruption_checks(version: str) -> list[str]:
    times = ["corrupt-check-time=2s", "compact-hash-check-time=2s"]
    if version.startswith("3.5."):
        return [f"--experimental-{flag}" for flag in (*times, "compact-hash-check-enabled")]
    return [f"--{flag}" for flag in (*times, "feature-gates=CompactHashCheck=true")]


def keep_writing(sandbox: Sandbox, write: Callable[[str, str], bool]) -> list[Call]:
    """Begins writes on a schedule, whether or not earlier ones have ended. Returns the list that gets them."""
    writes: list[Call] = []
    names = itertools.cycle(f"load-{number}" for number in range(OBJECTS))

    def attempt(call: Call, name: str) -> None:
        if write(name, str(call.start)):
            call.succeed()

    def begin(due: float) -> None:
        call = Call("put", "load", due)
        writes.append(call)
        threading.Thread(target=attempt, args=(call, next(names)), daemon=True).start()

    sandbox.on_schedule(WRITES_PER_SECOND, begin)
    return writes


def apply(name: str, value: str) -> bool:
    """Creates or updates a ConfigMap."""
    path = f"/api/v1/namespaces/default/configmaps/{name}?fieldManager=testbed"
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}}
    headers = {**frontends.APISERVER_HEADERS, "Content-Type": "application/apply-patch+yaml"}
    try:
        with closing(frontends.connect_to_apiserver()) as connection:
            connection.request("PATCH", path, json.dumps(body), headers)
            return connection.getresponse().status in (200, 201)
    except (OSError, HTTPException):
        return False
