"""Compares the log of a Go test with `expected.toml`."""

import re
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from suites import NO_LAG, TOO_SLOW, Suite

EXPECTED = tomllib.loads(Path(__file__).with_name("expected.toml").read_text())


@dataclass(frozen=True)
class Run:
    """What a process that ran one test left behind."""

    status: int
    log: str
    started_keel: bool


class Verdict(StrEnum):
    PASSED = "passed"
    UNRELATED = "passed without keel"
    FAILED = "failed as expected"
    SKIPPED = "skipped as expected"
    SLOW = "valid but too slow"
    KEPT_UP = "valid but no lag"
    UNEXPECTED = "UNEXPECTED"


def expectations(suite: Suite) -> dict[str, str]:
    """Go's outcome for each test or subtest that should not pass."""
    return {test: group["outcome"] for group in EXPECTED.get(suite.name, []) for test in group["tests"]}


def is_within(name: str, test: str) -> bool:
    return f"{name}/".startswith(f"{test}/")


def expand(pattern: str, names: Iterable[str]) -> list[str]:
    """The names that match, where `*` stands for any text. A pattern without a match stays, and so lacks a result."""
    expression = ".*".join(map(re.escape, pattern.split("*")))
    return [name for name in names if re.fullmatch(expression, name)] or [pattern]


def outcomes_of(test: str, log: str) -> dict[str, str]:
    """Go passes a test whose subtests all skip themselves. Here it counts as skipped."""
    reported = re.findall(r"--- (PASS|FAIL|SKIP): (\S+) \(", log)
    outcomes = {name: outcome for outcome, name in reported if is_within(name, test)}
    if outcomes.get(test) == "PASS" and {outcome for name, outcome in outcomes.items() if name != test} == {"SKIP"}:
        return {test: "SKIP"}
    return outcomes


def symptoms(suite: Suite, test: str) -> list[str]:
    """The texts in a log which show that a test fails or skips for the listed reasons."""
    groups = EXPECTED.get(suite.name, [])
    return [group["log"] for group in groups if any(is_within(name, test) for name in group["tests"])]


def judge(suite: Suite, test: str, run: Run) -> tuple[Verdict, str]:
    """The verdict on a run, and a line that explains it."""
    status, log = run.status, run.log
    outcomes = outcomes_of(test, log)
    if test not in outcomes or (status != 0 and outcomes[test] != "FAIL"):
        return Verdict.UNEXPECTED, f"{test} gave {outcomes.get(test, 'no result')}, and the exit status {status}"
    listed = {pattern: outcome for pattern, outcome in expectations(suite).items() if is_within(pattern, test)}
    expected = {name: outcome for pattern, outcome in listed.items() for name in expand(pattern, outcomes)}
    if found := differences(outcomes, expected):
        return Verdict.UNEXPECTED, found[0] + (f", and {len(found) - 1} more differ" if found[1:] else "")
    if missing := [symptom for symptom in symptoms(suite, test) if symptom not in log]:
        return Verdict.UNEXPECTED, f"{test} gave the listed result without logging {missing}"
    if outcomes[test] != "PASS":
        return Verdict.FAILED if outcomes[test] == "FAIL" else Verdict.SKIPPED, test
    if missing := [proof for proof in suite.proofs if proof not in log]:
        return Verdict.UNEXPECTED, f"{test} passed without logging {missing}"
    if not run.started_keel:
        return Verdict.UNRELATED, test
    # The only subtest of a robustness scenario names the fault that it drew.
    subtests = [name for name in outcomes if name != test]
    name = subtests[0] if suite.random and len(subtests) == 1 else test
    if NO_LAG in log:
        return Verdict.KEPT_UP, name
    return Verdict.SLOW if TOO_SLOW in log else Verdict.PASSED, name


def differences(outcomes: dict[str, str], expected: dict[str, str]) -> list[str]:
    """A listed test covers its subtests, and a failed subtest explains the failure of its parents."""
    failed = [name for name, outcome in outcomes.items() if outcome == "FAIL"]
    must_pass = {
        name: "PASS"
        for name in outcomes
        if not any(is_within(name, listed) for listed in expected)
        and not any(subtest.startswith(f"{name}/") for subtest in failed)
    }
    return [
        f"{name} gave {outcomes.get(name, 'no result')}, not {outcome}"
        for name, outcome in (must_pass | expected).items()
        if outcomes.get(name) != outcome
    ]
