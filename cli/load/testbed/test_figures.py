"""The figures count each call that was due. These tests need neither root nor a server, nor a quiet machine."""

import itertools
import math
import sys
import tempfile
import threading
import time
import unittest
import warnings
from pathlib import Path
from unittest.mock import patch

import shadow
from application import Application, Call
from report import percent_served
from sandbox import Sandbox, until

# It answers so many calls, and then waits for ever without reading another.
STALLING_PROGRAM = """
import itertools, signal, sys
for line in itertools.islice(sys.stdin, int(sys.argv[1])):
    print("ok", *line.split()[1:3], flush=True)
signal.pause()
"""


class CallsThatWereDue(unittest.TestCase):
    def setUp(self) -> None:
        # A run has a process of its own, whose end closes the pipes.
        warnings.simplefilter("ignore", ResourceWarning)
        logs = Path(self.enterContext(tempfile.TemporaryDirectory()))
        with patch("sandbox.enter_namespaces"):
            self.sandbox = self.enterContext(Sandbox(logs))

    def test_a_late_schedule_leaves_no_call_out(self) -> None:
        times: list[float] = []

        def begin_slowly(due: float) -> None:
            times.append(due)
            time.sleep(0.01)

        self.sandbox.on_schedule(1000, begin_slowly)
        until("ten calls have begun", lambda: len(times) >= 10)
        self.assertEqual([round(1000 * (due - times[0])) for due in times[:10]], list(range(10)))

    def test_a_program_that_stalls_for_two_thirds_of_the_time_serves_at_most_a_third(self) -> None:
        # With so long a name, the calls that it leaves unread are several times what a pipe holds.
        answered, client = 300, "c" * 300
        app = Application(self.sandbox, "stalling", [sys.executable, "-c", STALLING_PROGRAM, str(answered)], timeout=1)
        app.keep_calling(3000, itertools.repeat(("put", client)))

        def calls() -> list[Call]:
            return app.calls_between(0, math.inf)

        until("all calls are counted", lambda: len(calls()) >= 3 * answered)
        until("all answers have come", lambda: sum(call.succeeded.is_set() for call in calls()) == answered)
        self.assertLessEqual(float(percent_served(calls()[: 3 * answered], deadline=600)), 100 / 3)

    def test_writes_beside_a_shadow_begin_while_earlier_ones_hang(self) -> None:
        released = threading.Event()
        self.addCleanup(released.set)
        writes = shadow.keep_writing(self.sandbox, lambda _name, _value: released.wait())
        until("three writes have begun", lambda: len(writes) >= 3)
        self.assertFalse(any(write.succeeded.is_set() for write in writes.copy()))
        released.set()
        self.assertTrue(writes[0].succeeded.wait(60))
