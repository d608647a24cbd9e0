"""Clients of kube-apiserver. Each patches, lists and watches objects of its own kind, and none has a lease."""

import json
from pathlib import Path
from typing import Any

import urllib3  # type: ignore[import-not-found]
from commands import TIMEOUT, repeat, say, serve
from kinds import KINDS

UNUSED_KINDS = iter(KINDS)
POOL = urllib3.PoolManager(ca_certs="apiserver.crt", maxsize=32, retries=False)
TOKEN = Path("tokens.csv").read_text().partition(",")[0]


class Client:
    def __init__(self, name: str, endpoints: list[str]) -> None:
        self.name = name
        self.url = f"https://{endpoints[0]}{next(UNUSED_KINDS).url_path}"
        metadata = self.request("POST", json={"metadata": {"generateName": "testbed-"}}).json()["metadata"]
        self.object, self.version = metadata["name"], metadata["resourceVersion"]
        repeat(name, self.watch)
        # The API server takes the three members in turn, so each of them gets a list.
        for _ in range(3):
            self.get()

    def request(self, method: str, suffix: str = "", **options: object) -> Any:
        content = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content}
        response = POOL.request(method, self.url + suffix, headers=headers, **options)
        if response.status >= 300:
            raise ConnectionError(response.data)
        return response

    def watch(self) -> None:
        with self.request("GET", f"?watch=true&resourceVersion={self.version}", preload_content=False) as response:
            for event in map(json.loads, response):
                if event["type"] == "ERROR":
                    raise ConnectionError(event["object"]["message"])
                metadata = event["object"]["metadata"]
                self.version = metadata["resourceVersion"]
                if metadata["name"] == "tick":
                    say("event", self.name, metadata["annotations"]["written"])

    def put(self, value: str) -> None:
        body = {"metadata": {"annotations": {"written": value}}}
        self.request("PATCH", f"/{self.object}", json=body, timeout=TIMEOUT)

    def get(self) -> None:
        self.request("GET", timeout=TIMEOUT)


serve(Client)
