#!/usr/bin/env python3
"""Two workers number invoices under a lock. Without a fencing check, the numbers go backwards.

keel-sim exec sim/examples/lock.txt -- python3 sim/examples/lock.py            fails
keel-sim exec sim/examples/lock.txt -- python3 sim/examples/lock.py --fenced   passes
"""

import base64
import contextlib
import http.client
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

Json = dict[str, Any]

FENCED = "--fenced" in sys.argv
DEADLINE = time.monotonic() + 90


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def number_in(kv: Json) -> int:
    return int(base64.b64decode(kv.get("value", "")) or 0)


LOCK, COUNTER = encode("lock"), encode("last-invoice")


class Worker:
    """Waits for the lock, and then keeps it alive."""

    def __init__(self, endpoint: str) -> None:
        self.address = endpoint.removeprefix("http://")
        self.lease = self.call("lease/grant", {"TTL": 4})["ID"]
        self.has_lease = True
        threading.Thread(target=self.keep_alive, daemon=True).start()
        self.token = self.lock()
        self.number = number_in(self.get(COUNTER))

    def issue_invoice(self) -> None:
        self.number += 1
        put = {"key": COUNTER, "value": encode(str(self.number)), "prev_kv": True}
        # The fix: the write itself checks that the lock is still the one that this worker took.
        fence = [{"key": LOCK, "target": "CREATE", "create_revision": self.token}] if FENCED else []
        response = self.call("kv/txn", {"compare": fence, "success": [{"request_put": put}]})
        if response.get("succeeded"):
            before = number_in(response["responses"][0]["response_put"].get("prev_kv", {}))
            # A write that was retried may find its own number.
            if before not in (self.number - 1, self.number):
                sys.exit(f"two workers wrote at once: invoice {self.number} follows {before}")
        time.sleep(0.1)

    def lock(self) -> str:
        is_free = {"key": LOCK, "target": "CREATE", "create_revision": 0}
        take = {"request_put": {"key": LOCK, "lease": self.lease}}
        while (lock := self.get(LOCK)).get("lease") != self.lease:
            self.call("kv/txn", {"compare": [is_free], "success": [take]})
            time.sleep(0.1)
        return str(lock["create_revision"])

    def keep_alive(self) -> None:
        while self.has_lease:
            time.sleep(0.5)
            response = self.call("lease/keepalive", {"ID": self.lease})
            self.has_lease = "error" in response or "TTL" in response["result"]

    def get(self, key: str) -> Json:
        return dict(self.call("kv/range", {"key": key}).get("kvs", [{}])[0])

    def call(self, method: str, request: Json) -> Json:
        """Repeats a request to the JSON gateway until it succeeds."""
        while time.monotonic() < DEADLINE:
            connection = http.client.HTTPConnection(self.address, timeout=3)
            with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
                connection.request("POST", f"/v3/{method}", json.dumps(request))
                if (response := connection.getresponse()).status == 200:
                    return dict(json.loads(response.readline()))
            time.sleep(0.1)
        sys.exit("the lock has not changed hands in time")


def main() -> None:
    endpoints = os.environ["ETCD_ENDPOINTS"].split(",")
    first = Worker(endpoints[0])

    def work() -> None:
        # The mistake: the lease can expire between this check and the write.
        while first.has_lease:
            first.issue_invoice()

    with ThreadPoolExecutor() as pool:
        working = pool.submit(work)
        standby = Worker(endpoints[1])
        while not working.done():
            standby.issue_invoice()
        working.result()
        standby.issue_invoice()
    print(f"{standby.number} invoices are in order")


if __name__ == "__main__":
    main()
