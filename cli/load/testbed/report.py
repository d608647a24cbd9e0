"""Turns calls into figures, and figures into Markdown tables."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from application import Call


class Table(NamedTuple):
    title: str
    # The headings of the columns that name a row.
    headings: tuple[str, ...]


class Cell(NamedTuple):
    table: Table
    row: tuple[str, ...]
    column: str


Figures = dict[Cell, str]


def percent_served(calls: Sequence[Call], deadline: float) -> str:
    return f"{round(100 * sum(call.latency <= deadline for call in calls) / len(calls), 1):g}"


def latency_ms(calls: Iterable[Call], quantile: float) -> str:
    """A quantile of the calls that succeeded."""
    latencies = sorted(call.latency for call in calls if call.succeeded.is_set())
    return f"{1000 * latencies[math.ceil(quantile * len(latencies)) - 1]:.0f}" if latencies else "-"


def markdown(servers: Mapping[str, Figures]) -> str:
    """Tables, rows and columns are in the order of their first cells. A failed run leaves question marks."""
    cells = [cell for figures in servers.values() for cell in figures]
    lines = [f"Each cell is **{' / '.join(servers)}**."]
    for table in dict.fromkeys(cell.table for cell in cells):
        columns = dict.fromkeys(cell.column for cell in cells if cell.table == table)
        headings = [*table.headings, *columns]
        lines += ["", f"{table.title}:", "", f"| {' | '.join(headings)} |", "|---" * len(headings) + "|"]
        for row in dict.fromkeys(cell.row for cell in cells if cell.table == table):
            texts = [
                " / ".join(figures.get(Cell(table, row, column), "?") for figures in servers.values())
                for column in columns
            ]
            lines.append(f"| {' | '.join([*row, *texts])} |")
    return "\n".join(lines)
