"""The comparison with recordings finds what differs, and accepts only what README.md here names."""

import io
import os
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.conformance.__main__ import parse_arguments
from tests.conformance.comparison import VOLATILE, compare
from tests.conformance.placeholders import Placeholders
from tests.conformance.recording import read_recording, write_recording
from tests.conformance.scenario import FOLDER, Result, Scenario, ScenarioError, select
from tests.conformance.verdict import problems, try_all

GET = {"do": "GET /"}


def response(body: object, status: int = 200, headers: dict[str, str] | None = None) -> Result:
    return {"status": status, "headers": headers or {}, "body": body}


def output(text: str, status: int = 0) -> Result:
    return {"exit": status, "stdout": text, "stderr": ""}


class StepComparisonTests(SynchronousTestCase):
    """One step."""

    def test_different(self) -> None:
        """Results with another type, body, status, header or output differ, whichever is the recorded one."""
        bodies = [(1, 1.0), (1, True), (None, []), ({}, {"A": None}), ([1], [1, 1]), ([{"A": "a"}], [{"A": "b"}])]
        for one, other in (
            *(map(response, pair) for pair in bodies),
            (response("a"), response("b")),
            (response("a", 400), response("a", 403)),
            (response("a", 400), response("", 400)),
            (response(1), response(1, headers={"Allow": "GET"})),
            (response(1), {"error": "refused"}),
            (output("a"), output("b")),
            (output("a"), output("a", 1)),
        ):
            self.assertTrue(compare(GET, one, other) and compare(GET, other, one), (one, other))

    def test_options(self) -> None:
        """
        The order of a list, the wording of an error, spacing and the exact exit status are compared only if the step
        sets C{ordered} or C{exact}.
        """
        for option, one, other in (
            ("ordered", response([1, 2]), response([2, 1])),
            ("exact", response("a", 400), response("b", 400)),
            ("exact", output("a  b"), output("a b")),
            ("exact", output("a", 1), output("a", 2)),
        ):
            self.assertEqual(compare(GET, one, other), [])
            self.assertTrue(compare({**GET, option: True}, one, other))

    def test_leftOut(self) -> None:
        """The comparison skips ignored and volatile values, and still reports a difference in another field."""
        want, got = response([{"A": 1, "B": VOLATILE, "C": 1}]), response([{"A": 2, "B": 2, "C": 2}])
        self.assertEqual(compare({**GET, "ignore": ["/body/*/A"]}, want, got), ["/body/0/C: want 1, got 2"])

    def test_placeholders(self) -> None:
        """
        The ports, directory and modify indexes of a run are replaced by placeholders, and similar values are kept.
        """
        replace = Placeholders("/run", {"s1.http": 40000, "s1.https": -1}).replace
        self.assertEqual(replace([40000, "/run/a:40000"]), ["<port s1.http>", "<dir>/a:<port s1.http>"])
        self.assertEqual(replace({"CreateIndex": 5, "ModifyIndex": 6})["ModifyIndex"], "<modified>")
        kept = [-1, 40001, "400000", {"OpIndex": 5, "LockIndex": 1}]
        self.assertEqual(replace(kept), kept)


class RecordingFileTests(SynchronousTestCase):
    """The file of a scenario."""

    def setUp(self) -> None:
        self.folder, self.scenario = Path(self.mktemp()), Scenario("kv/a.yaml", {}, [GET])

    def test_steps(self) -> None:
        """
        A value that differs between the two recorded runs is stored as volatile. Reading the recording for a scenario
        with another number of steps is an error.
        """
        write_recording(self.folder, self.scenario, [response([1, 2])], [response([3, 1])])
        self.assertEqual(read_recording(self.folder, self.scenario), [response([1, VOLATILE])])
        for count in (0, 2):
            with self.assertRaisesRegex(ScenarioError, f"has 1 steps, not {count}"):
                read_recording(self.folder, Scenario("kv/a.yaml", {}, [GET] * count))

    def test_missing(self) -> None:
        """A run with a failed step is not recorded, and a missing recording is an error."""
        for first, second in (({"error": "refused"},) * 2, (response(1), response(1, 500))):
            self.assertRaises(ScenarioError, write_recording, self.folder, self.scenario, [first], [second])
        with self.assertRaisesRegex(ScenarioError, "is missing"):
            read_recording(self.folder, self.scenario)

    def test_defaultFolder(self) -> None:
        """C{--record} is refused unless C{TXCONSUL_RECORDINGS} names a folder."""
        self.patch(sys, "argv", ["", "--record", sys.executable, "--program", sys.executable])
        with patch.dict(os.environ, TXCONSUL_RECORDINGS=""), redirect_stderr(io.StringIO()) as printed:
            self.assertRaises(SystemExit, parse_arguments)
        self.assertIn("--record needs TXCONSUL_RECORDINGS", printed.getvalue())


class ScenarioVerdictTests(SynchronousTestCase):
    """Whole scenarios."""

    def failing(self, name: str, want: Result, got: Result, without_caches: bool = False) -> set[int]:
        """Return which of 30 equal steps fail."""
        lines = problems(Scenario(name, {}, [GET] * 30), [want] * 30, [got] * 30, without_caches)
        return {int(line.split()[1]) for line in lines}

    def test_exceptions(self) -> None:
        """
        If all 30 steps of C{kv/paths.yaml} differ, only steps 21 and 22, which are listed as exceptions, do not fail.
        """
        self.assertEqual(self.failing("kv/paths.yaml", response(1), response(2)), set(range(30)) - {21, 22})

    def test_fork(self) -> None:
        """
        In C{health/cached.yaml}, C{X-Consul-KnownLeader: true} is accepted where C{false} was recorded. The reverse
        fails, and so does that difference in another scenario.
        """
        fork, original = (response(1, headers={"X-Consul-KnownLeader": value}) for value in ("true", "false"))
        self.assertFalse(self.failing("health/cached.yaml", original, fork))
        self.assertTrue(self.failing("health/cached.yaml", fork, original))
        self.assertTrue(self.failing("kv/a.yaml", original, fork))

    def test_caches(self) -> None:
        """A missing C{X-Cache} header is accepted only with C{without_caches}, and a different body fails even then."""
        hit = response(1, headers={"X-Cache": "HIT"})
        self.assertTrue(self.failing("kv/a.yaml", hit, response(1)))
        self.assertFalse(self.failing("kv/a.yaml", hit, response(1), without_caches=True))
        self.assertTrue(self.failing("kv/a.yaml", hit, response(2), without_caches=True))

    def test_tries(self) -> None:
        """A scenario has three tries, and its first error is reported."""
        errors = {"a": [], "b": ["1", "2"], "c": ["1", "2", "3"]}

        def action(name: str) -> None:
            if errors[name]:
                raise ScenarioError(errors[name].pop(0))

        with redirect_stdout(io.StringIO()):
            outcomes = try_all("compare", action, list(errors))
        self.assertEqual(outcomes, {"a": ("passed", ""), "b": ("retried", "1"), "c": ("failed", "1")})

    def test_names(self) -> None:
        """Each listed scenario exists, and an unknown name is an error."""
        self.assertEqual([name for name in select([]) if not (FOLDER / name).is_file()], [])
        self.assertIn("kv/cas.yaml", select(["kv"]))
        self.assertRaises(ScenarioError, select, ["kv", "kv/absent.yaml"])
