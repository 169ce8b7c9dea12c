"""Stores what each run of a test has shown, so that the check can resume, and reports the mutants that survive."""

import json
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from tests.mutations.guards.conditions import Mutant, digest
from tests.mutations.guards.running import FAILED, TIMED_OUT, Run, Test

EXPLAINED = Path(__file__).with_name("explained.txt")
_STATES = KILLED, _, IS_EXPLAINED, SURVIVED, NO_TEST = "killed", TIMED_OUT, "explained", "survived", "no test"


def explained() -> dict[str, str]:
    """Return the reason why each listed mutant has no effect, by its name."""
    reasons: dict[str, str] = {}
    for block in EXPLAINED.read_text().split("\n\n"):
        lines = [line for line in block.splitlines() if not line.startswith("#")]
        reason = " ".join(line.strip() for line in lines if line.startswith(" "))
        reasons.update({line: reason for line in lines if not line.startswith(" ")})
    return reasons


class Trace(NamedTuple):
    """A run of a test without a mutant, and the places of all probes that existed then."""

    run: Run
    probes: frozenset[str]


class Results:
    """
    A file with a line of JSON for each result. Several runs may add to it at the same time.

    @ivar traces: by the key of the test.
    @ivar outcomes: by the key of the mutant, and then by that of the test.
    """

    def __init__(self, path: Path) -> None:
        self.traces: dict[str, Trace] = {}
        self.outcomes: dict[str, dict[str, str]] = defaultdict(dict)
        self._probes: dict[str, frozenset[str]] = {}
        self._explained = explained()
        self._path = path
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        self._bytes_read = 0
        self._read()

    def _read(self) -> None:
        """Take the complete lines that this or another run has added."""
        with self._path.open("rb") as file:
            file.seek(self._bytes_read)
            for line in file.read().split(b"\n")[:-1]:
                self._bytes_read += len(line) + 1
                self._take(json.loads(line))

    def _take(self, row: dict[str, Any]) -> None:
        if "mutant" in row:
            self.outcomes[row["mutant"]][row["test"]] = row["outcome"]
        elif "test" in row:
            self.traces[row["test"]] = Trace(Run(*row["run"]), self._probes[row["probes"]])
        else:
            self._probes[row["probes"]] = frozenset(row["places"])

    def _add(self, **row: Any) -> None:
        with self._path.open("ab", buffering=0) as file:
            file.write(json.dumps(row).encode() + b"\n")
        self._read()

    def add_probes(self, places: Collection[str]) -> str:
        """Store which probes exist, and return a name for them."""
        if (name := digest(*sorted(places))) not in self._probes:
            self._add(probes=name, places=list(places))
        return name

    def add_trace(self, test: Test, run: Run, probes: str) -> None:
        """Store a run without a mutant."""
        self._add(test=test.key, name=test.case.id(), run=run, probes=probes)

    def add_outcome(self, mutant: Mutant, test: Test, outcome: str) -> None:
        """Store a run with a mutant."""
        self._add(mutant=mutant.key, test=test.key, name=test.case.id(), outcome=outcome)

    def state(self, mutant: Mutant) -> str:
        """Return what is known of a mutant. It has no test if none so far gave its condition the other value."""
        outcomes = self.outcomes[mutant.key].values()
        if FAILED in outcomes:
            return KILLED
        if TIMED_OUT in outcomes:
            return TIMED_OUT
        if mutant.name in self._explained:
            return IS_EXPLAINED
        return SURVIVED if outcomes else NO_TEST

    def alive(self, mutants: Sequence[Mutant]) -> list[Mutant]:
        """Return the mutants that still need a test or an explanation."""
        return [mutant for mutant in mutants if self.state(mutant) in (SURVIVED, NO_TEST)]

    def report(self, mutants: Sequence[Mutant]) -> str:
        """Return a line for each mutant that is alive, and a table of the counts by package."""
        lines = [
            f"{one.path}:{one.line} {one.function}: {one.change}"
            + (f"  [passed {count} tests]" if (count := len(self.outcomes[one.key])) else "  [no test]")
            for one in self.alive(mutants)
        ]
        counts: dict[str, Counter[str]] = defaultdict(Counter)
        for mutant in mutants:
            counts[mutant.path.rpartition("/")[0]][self.state(mutant)] += 1
        lines += ["", f"{'':36}" + "".join(f"{title:>11}" for title in ("mutants", *_STATES))]
        for package, count in [*sorted(counts.items()), ("all", sum(counts.values(), Counter()))]:
            lines.append(f"{package:36}{count.total():11}" + "".join(f"{count[state]:11}" for state in _STATES))
        return "\n".join(lines)
