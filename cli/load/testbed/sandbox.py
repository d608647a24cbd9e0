"""The namespaces, processes and threads of one run."""

import ctypes
import itertools
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

CLONE_NEWNS = 0x20000
CLONE_NEWNET = 0x40000000
# A tmpfs that only this run sees. `ip netns` keeps its names there too.
SCRATCH = Path("/run")


class RunError(Exception):
    """A run could not be set up, so it has no figures."""


class Sandbox(ExitStack):
    """Moves this process into new network and mount namespaces. On exit, it stops all that it has started."""

    def __init__(self, logs: Path) -> None:
        super().__init__()
        enter_namespaces()
        shutil.rmtree(logs, ignore_errors=True)
        logs.mkdir(parents=True)
        self.logs = logs

    def note(self, log: str, text: str) -> None:
        """Appends a line to a log, with the time in UTC as in the members' logs."""
        now = time.time()
        with (self.logs / f"{log}.log").open("a") as file:
            print(f"{time.strftime('%T', time.gmtime(now))}.{int(now % 1 * 1000):03} {text}", file=file)

    def spawn(
        self, log: str, command: Sequence[str], env: Mapping[str, str] | None = None, *, piped: bool = False
    ) -> subprocess.Popen[bytes]:
        """Starts a process that cannot outlive the calling thread. It inherits only PATH, and so no proxy."""
        with (self.logs / f"{log}.log").open("a") as file:
            process = subprocess.Popen(
                ["setpriv", "--pdeathsig=KILL", *command],
                env={"PATH": os.environ["PATH"], **(env or {})},
                cwd=SCRATCH,
                stdin=subprocess.PIPE if piped else subprocess.DEVNULL,
                stdout=subprocess.PIPE if piped else file,
                stderr=file,
            )
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def every(self, seconds: float, step: Callable[[], object]) -> None:
        """Repeats a step in a thread. A slow step runs less often, so calls that are counted use `on_schedule`."""

        def repeat(stopped: threading.Event) -> None:
            due = time.monotonic()
            while not stopped.wait(due - time.monotonic()):
                step()
                due = max(due + seconds, time.monotonic())

        self.in_thread(repeat)

    def on_schedule(self, per_second: float, begin: Callable[[float], object]) -> None:
        """Passes each time at which a call is due to `begin`, which must not wait for the call's end.

        No time is left out: on a busy machine, the late ones follow at once.
        """
        start = time.monotonic()

        def repeat(stopped: threading.Event) -> None:
            for count in itertools.count():
                due = start + count / per_second
                if stopped.wait(due - time.monotonic()):
                    return
                begin(due)

        self.in_thread(repeat)

    def in_thread(self, work: Callable[[threading.Event], None]) -> None:
        """The event tells the work to stop. If the work raises an exception, the run fails at its end."""
        stopped = threading.Event()
        self.callback(self.enter_context(ThreadPoolExecutor(1)).submit(work, stopped).result)
        self.callback(stopped.set)


def enter_namespaces() -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        raise RunError(f"cannot create namespaces, which needs root: {os.strerror(ctypes.get_errno())}")
    run("mount --make-rprivate /")
    run(f"mount -n -t tmpfs scratch {SCRATCH}")


def run(command: str, stdin: str = "") -> None:
    """Runs a command whose arguments contain no spaces."""
    done = subprocess.run(command.split(), input=stdin, text=True, capture_output=True, check=False)
    if done.returncode:
        raise RunError(f"{command}: {done.stderr.strip()}")


def polls(seconds: float) -> Iterator[float]:
    """Yields the elapsed time until it is up, with pauses that grow to a quarter of a second."""
    start = time.monotonic()
    while (elapsed := time.monotonic() - start) < seconds:
        yield elapsed
        time.sleep(min(0.02 + elapsed / 10, 0.25))


def until(what: str, condition: Callable[[], object], seconds: float = 60) -> None:
    if not any(condition() for _ in polls(seconds)):
        raise RunError(f"waited {seconds} s until {what}")
