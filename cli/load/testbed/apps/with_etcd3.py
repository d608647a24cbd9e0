"""Clients on python-etcd3, which takes one endpoint and retries nothing."""

import sys

import etcd3  # type: ignore[import-not-found]
from commands import TIMEOUT, TTL, once, repeat, say, serve


class Client:
    def __init__(self, name: str, endpoints: list[str]) -> None:
        self.name = name
        self.revision = 0
        host, port = endpoints[0].split(":")
        # Otherwise all clients of this process would share one connection.
        options = [("grpc.use_local_subchannel_pool", 1)]
        self.etcd = etcd3.client(host, port, timeout=TIMEOUT, grpc_options=options)
        lease = self.etcd.lease(TTL)
        if "--one-watch" in sys.argv:
            once(name, self.watch)
        else:
            repeat(name, self.watch)
        repeat(name, lease.refresh, TTL / 3)
        self.etcd.put(f"lease/{name}", "", lease)

    def watch(self) -> None:
        events, _ = self.etcd.watch("/ticks/now", start_revision=self.revision)
        for event in events:
            say("event", self.name, event.value.decode())
            self.revision = event.mod_revision + 1

    def put(self, value: str) -> None:
        self.etcd.put(self.name, value)

    def get(self) -> None:
        self.etcd.get(self.name)


serve(Client)
