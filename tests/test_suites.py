"""The division of the tests among the stages of CI."""

import os
import re
import subprocess
import sys
from pathlib import Path

from twisted.trial.runner import TestLoader
from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT, long_search, planted_error, slow, suites
from tests.suites import OWN_STAGES, modules_importing, modules_in, nearest_modules, suite_of, uses_cluster
from tests.tiny_thresholds import tiny_sources, with_values

LOG = """
[SKIPPED]
{reason}

tests.test_a.Tests.test_a
-----
Ran 3 tests in 0.1s

PASSED (skips=1, successes=2)
"""


class SelectionTests(SynchronousTestCase):
    """Which tests are in which suite."""

    def test_marks(self) -> None:
        """
        Marking a class as slow moves its unmarked tests to the suite C{slow}. Tests that are marked as long searches or
        planted errors stay in their own suites.
        """

        class Plain(SynchronousTestCase):
            def test_plain(self) -> None: ...

            @long_search
            def test_long(self) -> None: ...

            @planted_error
            def test_planted(self) -> None: ...

        @slow
        class Slow(Plain): ...

        found = [suite_of(case(name)) for case in (Plain, Slow) for name in ("test_plain", "test_long", "test_planted")]
        self.assertEqual(found, ["basic", "searches", "planted", "slow", "searches", "planted"])

    def test_ownStages(self) -> None:
        """The tests of a folder with its own stage are divided between the suite with its name and C{long}."""
        self.patch(suites, "_modules_of_stages", lambda *stages: {Path("tests/interop/test_serf.py")})
        usual, long = ([test.id() for test in getattr(suites, name)] for name in ("interop", "long"))
        module = TestLoader().loadByName("tests.interop.test_serf")
        self.assertTrue(usual and long)
        self.assertCountEqual(usual + long, [test.id() for test in suites._tests(module)])

    def test_changed(self) -> None:
        """A changed file selects the tests of its package, but none with a stage of their own."""
        for changed, expected in (
            ("txconsul/swim/any.py", modules_in(Path("tests/swim"))),
            ("txconsul/swim/new/any.py", modules_in(Path("tests/swim"))),
            ("simulation/zones/world.py", modules_in(Path("tests/simulation"))),
            ("txconsul/tap.py", {Path("tests/test_tap.py")}),
            ("tests/test_tap.py", {Path("tests/test_tap.py")}),
            ("tests/raft/test_deleted.py", set()),
            ("tests/real/test_dns.py", set()),
            ("docs/dns.md", set()),
        ):
            self.assertEqual(nearest_modules(Path(changed)), expected, changed)


class TinyThresholdTests(SynchronousTestCase):
    """The source and the tests of the stage C{tiny}."""

    def test_values(self) -> None:
        """
        C{with_values} replaces the values of the named module constants and parameter defaults in source code, and
        changes nothing else.
        """
        source = b"A = %b  # A\nB, C = %b, %b\nAB = 9\nclass K:\n    def f(self, d=%b, e=9): A = 9\n"
        changed = with_values(source % ((b"1 << 9",) * 4), {"A": "1", "B": "2", "C": "3", "d": "4"})
        self.assertEqual(changed, source % (b"1", b"2", b"3", b"4"))

    def test_gone(self) -> None:
        """C{with_values} raises L{LookupError} if the name is not assigned in the source, or is assigned twice."""
        for source in (b"B = 1", b"from b import A", b"A = 1\nA = 2"):
            self.assertRaises(LookupError, with_values, source, {"A": "0"})

    def test_classes(self) -> None:
        """
        C{uses_cluster} is true for a test whose base class sets C{self.cluster}, and false for one without a cluster.
        """

        class Part(SynchronousTestCase): ...

        class Base(Part):
            def setUp(self) -> None:
                self.cluster = None

        class Whole(Base): ...

        self.assertEqual([uses_cluster(Part()), uses_cluster(Whole())], [False, True])

    @slow
    def test_listed(self) -> None:
        """Each source that C{tiny_sources} returns differs from the module in the checkout."""
        self.assertEqual([path for path, source in tiny_sources() if source == (ROOT / path).read_bytes()], [])

    @slow
    def test_modules(self) -> None:
        """C{modules_importing} includes the tests in C{tests/agent/cluster}, but not those in C{tests/raft}."""
        folders = {path.parent.as_posix() for path in modules_importing("MemoryCluster")}
        self.assertEqual(folders & {"tests/agent/cluster", "tests/swim"}, {"tests/agent/cluster"})


class StageTests(SynchronousTestCase):
    """The scripts in C{.ci}."""

    def setUp(self) -> None:
        if not (ROOT / ".ci").is_dir():
            self.skipTest("there is no .ci beside the tests")

    def test_complete(self) -> None:
        """Each folder has its stage. Each stage is documented, and all but C{quick} are in C{.ci/run all}."""
        script = (ROOT / ".ci/run").read_text()
        stages = re.findall(r"^stage_([\w-]+)\(\)", script, re.M)
        self.assertLessEqual(set(OWN_STAGES), set(stages))
        whole = " ".join(re.findall(r"at_a_time \d+ ([\w -]+)", script)).split()
        self.assertCountEqual([*whole, "quick"], stages)
        table = (ROOT / "docs/internals/ci.md").read_text().partition("| stage |")[2].partition("\n\n")[0]
        self.assertCountEqual(re.findall(r"`([\w-]+)`", "".join(re.findall(r"^\|[^|]*", table, re.M))), stages)

    def tally(self, reason: str, ended: str | None) -> tuple[int, str]:
        """Return the status and the last line of a run in CI whose only stage has skipped a test."""
        work = Path(self.mktemp())
        work.mkdir()
        (work / "stages").write_text("real\n")
        (work / "real.log").write_text(LOG.format(reason=reason))
        if ended:
            (work / "real.ended").write_text(ended)
        command = [sys.executable, ROOT / ".ci/tally", work, "1"]
        done = subprocess.run(command, env={**os.environ, "CI": "true"}, capture_output=True, text=True)
        return done.returncode, done.stdout.splitlines()[-1]

    def test_longestTests(self) -> None:
        """The twenty longest tests of all stages are printed, the longest first."""
        work = Path(self.mktemp())
        work.mkdir()
        for first, stage in enumerate(("real", "slow")):
            (work / f"{stage}.tests").write_text("".join(f"{n}.0 0.1 tests.t{n}\n" for n in range(first, 30, 2)))
        done = subprocess.run([sys.executable, ROOT / ".ci/tally", work, "1"], capture_output=True, text=True)
        names = [word for word in done.stdout.split() if word.startswith("tests.")]
        self.assertEqual(names, [f"tests.t{n}" for n in range(29, 9, -1)])

    def test_withoutShared(self) -> None:
        """A stage that lacks its data is skipped with the reason. In CI it fails."""
        clone = Path(self.mktemp()).resolve() / "clone"
        (clone / ".ci").mkdir(parents=True)
        for name in ("run", "support.sh", "tally", "allowed-skips"):
            text = (ROOT / ".ci" / name).read_text()
            (clone / ".ci" / name).write_text(text.replace("needs tools", ":"))  # nothing is installed
        for ci, status, verdict in (("", 0, "skipped: it needs the recordings"), ("true", 1, "FAILED")):
            variables = {"PATH": os.environ["PATH"], "CI": ci}
            done = subprocess.run(
                ["bash", clone / ".ci/run", "recordings"], env=variables, capture_output=True, text=True
            )
            self.assertEqual(done.returncode, status)
            self.assertRegex(done.stdout, rf"(?m)^recordings .* {verdict}")

    def test_trialOfThePackage(self) -> None:
        """C{trial txconsul} fails, and names README's command."""
        error = self.assertRaises(LookupError, TestLoader().findByName, "txconsul", recurse=True)
        self.assertIn(f"&& {str(error).partition('run: ')[2]}\n", (ROOT / "README.md").read_text("utf-8"))

    def test_tally(self) -> None:
        """
        C{.ci/tally} passes a run with an allowed skip. The run fails if a test was skipped for a missing program, or if
        a stage has failed or has not ended.
        """
        allowed, failed = "TXCONSUL_TEST_CONSUL is not set", (1, "2 passed, 1 failed, 1 skipped")
        self.assertEqual(self.tally(allowed, "0 1"), (0, "2 passed, 0 failed, 1 skipped"))
        self.assertEqual(self.tally("dig is not installed", "0 1"), (1, "2 passed, 1 failed, 0 skipped"))
        self.assertEqual(self.tally(allowed, "1 1"), failed)
        self.assertEqual(self.tally(allowed, None), failed)
