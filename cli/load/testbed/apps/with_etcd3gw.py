"""Clients on OpenStack's etcd3gw, which speaks JSON to one endpoint. Their watches are never reopened."""

import etcd3gw  # type: ignore[import-not-found]
from commands import TIMEOUT, TTL, once, repeat, say, serve


class Client:
    def __init__(self, name: str, endpoints: list[str]) -> None:
        self.name = name
        host, port = endpoints[0].split(":")
        self.etcd = etcd3gw.client(host, int(port), timeout=TIMEOUT, api_path="/v3/")
        # A timeout would also apply to the wait for an event.
        self.events, _ = etcd3gw.client(host, int(port), api_path="/v3/").watch("/ticks/now")
        lease = self.etcd.lease(TTL)
        lease.refresh()
        self.etcd.put(f"lease/{name}", "", lease)
        once(name, self.watch)
        repeat(name, lease.refresh, TTL / 3)

    def watch(self) -> None:
        for event in self.events:
            say("event", self.name, event["kv"]["value"].decode())

    def put(self, value: str) -> None:
        self.etcd.put(self.name, value)

    def get(self) -> None:
        self.etcd.get(self.name)


serve(Client)
