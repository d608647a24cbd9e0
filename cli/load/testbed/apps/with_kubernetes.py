"""Clients of kube-apiserver. Each updates, lists and watches objects of its own kind, and none has a lease."""

import json
import ssl
from http.client import HTTPResponse
from pathlib import Path
from urllib.request import Request, urlopen

from commands import TIMEOUT, repeat, say, serve

# The API server has a watch stream for each kind. These kinds need nothing but metadata.
KINDS = iter(["configmaps", "secrets", "serviceaccounts", "endpoints", "limitranges", "resourcequotas"])
TLS = ssl.create_default_context(cafile="apiserver.crt")
TOKEN = Path("tokens.csv").read_text().partition(",")[0]


class Client:
    def __init__(self, name: str, endpoints: list[str]) -> None:
        self.name = name
        self.url = f"https://{endpoints[0]}/api/v1/namespaces/default/{next(KINDS)}"
        with self.request("POST", "", {"metadata": {"generateName": "testbed-"}}, timeout=None) as response:
            metadata = json.load(response)["metadata"]
        self.object, self.version = metadata["name"], metadata["resourceVersion"]
        repeat(name, self.watch)
        self.get()

    def request(self, method: str, suffix: str, body: object = None, timeout: float | None = TIMEOUT) -> HTTPResponse:
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        request = Request(self.url + suffix, json.dumps(body).encode() if body else None, headers, method=method)
        response: HTTPResponse = urlopen(request, timeout=timeout, context=TLS)
        return response

    def watch(self) -> None:
        with self.request("GET", f"?watch=true&resourceVersion={self.version}", timeout=None) as response:
            for event in map(json.loads, response):
                if event["type"] == "ERROR":
                    raise ConnectionError(event["object"]["message"])
                metadata = event["object"]["metadata"]
                self.version = metadata["resourceVersion"]
                if metadata["name"] == self.object:
                    say("event", self.name, metadata["annotations"]["written"])

    def put(self, value: str) -> None:
        body = {"metadata": {"name": self.object, "annotations": {"written": value}}}
        with self.request("PUT", f"/{self.object}", body) as response:
            response.read()

    def get(self) -> None:
        with self.request("GET", "") as response:
            response.read()


serve(Client)
