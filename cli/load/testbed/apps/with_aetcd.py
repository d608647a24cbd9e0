"""Clients on aetcd, which takes one endpoint and retries nothing. Their watches are never reopened."""

import asyncio
from collections.abc import Coroutine
from threading import Thread
from typing import Any

import aetcd  # type: ignore[import-not-found]
from commands import TIMEOUT, TTL, once, repeat, say, serve

LOOP = asyncio.new_event_loop()


def wait(call: Coroutine[Any, Any, Any]) -> Any:
    return asyncio.run_coroutine_threadsafe(call, LOOP).result()


class Client:
    def __init__(self, name: str, endpoints: list[str]) -> None:
        self.name = name
        host, port = endpoints[0].split(":")
        self.etcd = aetcd.Client(host, int(port), timeout=TIMEOUT, options={"grpc.use_local_subchannel_pool": 1})
        self.lease = wait(self.etcd.lease(TTL))
        self.events = wait(self.etcd.watch(b"/ticks/now"))
        self.renew()
        wait(self.etcd.put(f"lease/{name}".encode(), b"", lease=self.lease.id))
        once(name, lambda: wait(self.watch()))
        repeat(name, self.renew, TTL / 3)

    async def watch(self) -> None:
        async for event in self.events:
            say("event", self.name, event.kv.value.decode())

    def renew(self) -> None:
        wait(self.lease.refresh())

    def put(self, value: str) -> None:
        wait(self.etcd.put(self.name.encode(), value.encode()))

    def get(self) -> None:
        wait(self.etcd.get(self.name.encode()))


Thread(target=LOOP.run_forever, daemon=True).start()
serve(Client)
