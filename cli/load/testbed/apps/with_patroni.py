"""Clients on Patroni's own code for etcd's JSON gateway, with its failover and its cache that a watch keeps current."""

from threading import Lock

from commands import TTL, repeat, say, serve
from patroni.dcs.etcd3 import Etcd3  # type: ignore[import-not-found]
from patroni.postgresql.mpp import get_mpp  # type: ignore[import-not-found]


class Client:
    def __init__(self, name: str, endpoints: list[str]) -> None:
        self.name = name
        # Patroni makes one call at a time.
        self.turn = Lock()
        # These have the proportions of Patroni's defaults.
        times = {"ttl": TTL, "loop_wait": TTL // 3, "retry_timeout": TTL / 3}
        self.store = Etcd3({"name": name, "namespace": "/", "scope": "ticks", "hosts": endpoints, **times}, get_mpp({}))
        self.etcd = self.store._client
        # Patroni starts at a random member, but each run should have as many clients at the victim.
        self.etcd.set_base_uri(f"http://{endpoints[0]}")
        self.etcd.lease_keepalive(self.store._lease)
        self.etcd.put(f"lease/{name}", "", self.store._lease)
        repeat(name, self.renew, TTL / 3)
        repeat(name, self.read_cache, 0.5)

    def renew(self) -> None:
        with self.turn:
            self.store.refresh_lease()

    def read_cache(self) -> None:
        for node in self.etcd.get_cluster(self.store.cluster_prefix):
            if node["key"] == "/ticks/now":
                say("event", self.name, node["value"])

    def put(self, value: str) -> None:
        with self.turn:
            self.store.retry(self.etcd.put, self.name, value)

    def get(self) -> None:
        with self.turn:
            self.store.retry(self.etcd.range, self.name, serializable=False)


serve(Client)
