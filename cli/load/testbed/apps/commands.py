"""The command loop of the Python programs. application.py describes the commands."""

import os
import sys
import time
from collections.abc import Callable
from threading import Thread
from typing import Protocol

TTL, TIMEOUT = int(os.environ["TTL"]), int(os.environ["TIMEOUT"])
RETRY_PAUSE = 0.2


class Client(Protocol):
    def put(self, value: str) -> None: ...

    def get(self) -> None: ...


def serve(connect: Callable[[str, list[str]], Client]) -> None:
    clients = {}
    for line in sys.stdin:
        verb, name, argument, *_ = line.split()
        if verb == "open":
            clients[name] = connect(name, argument.split(","))
            say("opened", name)
        else:
            Thread(target=call, args=(clients[name], verb, name, argument), daemon=True).start()


def call(client: Client, verb: str, name: str, call_id: str) -> None:
    if attempt(name, verb, client.get if verb == "get" else lambda: client.put(call_id)):
        say("ok", name, call_id)


def repeat(name: str, step: Callable[[], object], pause: float = RETRY_PAUSE) -> None:
    """Repeats a step in a thread: after the pause if it has succeeded, and soon if not."""

    def loop() -> None:
        while True:
            time.sleep(pause if attempt(name, step.__name__, step) else RETRY_PAUSE)

    Thread(target=loop, daemon=True).start()


def once(name: str, step: Callable[[], object]) -> None:
    Thread(target=attempt, args=(name, step.__name__, step), daemon=True).start()


def attempt(name: str, what: str, step: Callable[[], object]) -> bool:
    try:
        step()
    except Exception as error:  # noqa: BLE001 - The libraries' errors have no common base.
        say("error", name, f"{what}:", *repr(error).split())
        return False
    return True


def say(*words: str) -> None:
    # A single write keeps the lines of different threads apart.
    os.write(sys.stdout.fileno(), f"{' '.join(words)}\n".encode())
