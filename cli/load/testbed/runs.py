"""Runs one experiment on one server."""

import sys
import time
from pathlib import Path
from typing import Protocol

from cluster import Server
from report import Figures
from sandbox import RunError, Sandbox


class Experiment(Protocol):
    @property
    def name(self) -> str: ...

    def measure(self, sandbox: Sandbox, server: Server) -> Figures: ...


def run(experiment: Experiment, server: Server, logs: Path) -> Figures:
    """A run that fails has no figures, and does not stop the others."""
    folder, start = logs / f"{server.label}-{experiment.name}", time.monotonic()
    try:
        with Sandbox(folder) as sandbox:
            figures = experiment.measure(sandbox, server)
    except (RunError, OSError) as error:
        print(f"{folder}: failed: {error}", file=sys.stderr)
        return {}
    print(f"{folder}: done in {time.monotonic() - start:.0f} s", file=sys.stderr)
    return figures
