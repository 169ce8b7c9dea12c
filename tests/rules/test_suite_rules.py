"""Rules for the tests themselves, so that the same commit has the same result on each machine."""

import ast
import re
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT
from tests.counting import at_most_lines
from tests.suites import has_own_stage

#: The modules that may measure time, and why no result depends on the machine's speed.
TIMED = {
    "tests/__init__.py": "durations for .ci/tally",
    "tests/agent/introspection/test_profiles.py": "it uses CPU time as the input of the profiler",
    "tests/conformance/conversation.py": "whether a blocking query waited; a scenario that fails is tried again",
    "tests/fuzz/__main__.py": "a program that prints durations",
    "tests/mutations/__main__.py": "a program that prints durations",
    "tests/mutations/hunt.py": "durations for that program",
    "tests/real/namespaces/without_udp.py": "a program that prints durations",
    "tests/real/test_process.py": "a least duration of a blocking query, which a slow machine only exceeds",
}

#: The modules that may read the real date in one line, and why. Tests with other processes may too, as the clocks of
#: those are real.
DATED = {
    "simulation/agents_tls.py": "OpenSSL verifies certificates at the real time",
    "tests/waiting.py": "the clock of the real reactor",
}

_TEST_IMPORT = re.compile(r"^ *(?:(?:from [\w.]+ import|import) .*\btest_|from [\w.]*\btest_|test_\w+,$)", re.MULTILINE)
_STOPWATCH = re.compile(
    r"\b(?:(?:process_time|thread_time|perf_counter)(?:_ns)?\b|os\.times\(|timeit\b|\.cpu_seconds\()"
)
_CLOCK = re.compile(r"(?<![\w.])(?:(?:time\.)?(?:monotonic|time)(?:_ns)?|reactor\.seconds|loop\.time|datetime\.now)\(")
_DATE = re.compile(
    r"(?<![\w.])(?:(?:time\.)?time(?:_ns)?\(\)|time\.time(?:_ns)?\b|(?:time\.)?(?:gmtime|localtime|ctime)\(\))"
    r"|\b(?:datetime|date)\.(?:now|utcnow|today)\b|\breactor\.seconds\(|^ *from time import .*\btime(?:_ns)? as ",
    re.MULTILINE,
)
_PROGRAM = re.compile(
    r"\bwhich\(|\bfind_spec\(|\b(?:ProcessTestCase|run_isolated)\b"
    r"|\btests\.(?:browser|interop|mesh)\b.* import "
)
#: Functions that fail when their time is over, with the position of that argument.
_WAITS = {"until": 2, "comes": 2, "wait": 0, "wait_for": 1, "wait_until_it_serves": 1, "result": 0}
_WAITS |= {"run": 9, "urlopen": 2, "create_connection": 1}
_SHORT_NUMBER = re.compile(r"(?:, |\(|=)\d\d?(?:\.\d+)?[,)]")
_UNSEEDED = re.compile(
    r"\bRandom\(\)|\bSystemRandom\b|^ *import random\b|^ *from random import (?!Random$)", re.MULTILINE
)
_VAGUE_DOCSTRING = re.compile(r'def test\w*\([^)]*\).*\n *r?"""\s*(?:It|Its|Such|This|That|These|Those|They|So|Also)\b')


@cache
def _sources(folder: str) -> dict[str, str]:
    paths = sorted((ROOT / folder).rglob("*.py"))
    return {path.relative_to(ROOT).as_posix(): path.read_text() for path in paths if path.stem != "test_suite_rules"}


def _lines_with(pattern: re.Pattern[str], source: str) -> Iterator[int]:
    return (source.count("\n", 0, match.start()) + 1 for match in pattern.finditer(source))


def imports_of_tests(source: str) -> Iterator[int]:
    """Yield the lines that import a test module, or from one."""
    return _lines_with(_TEST_IMPORT, source)


def unseeded(source: str) -> Iterator[int]:
    """Yield the lines that get a random generator without a seed."""
    return _lines_with(_UNSEEDED, source if "andom" in source else "")


def vague_docstrings(source: str) -> Iterator[int]:
    """Yield the lines of tests whose docstring begins with a word that refers to something outside it."""
    return _lines_with(_VAGUE_DOCSTRING, source)


def real_dates(source: str) -> Iterator[int]:
    """Yield the lines that read the real date."""
    return _lines_with(_DATE, source)


def other_programs(source: str) -> Iterator[int]:
    """Yield the lines that look for a program or an optional library, or use the fixtures that start one."""
    return _lines_with(_PROGRAM, source)


def measurements(source: str) -> Iterator[int]:
    """
    Yield the lines that read a CPU clock, subtract two readings of a real clock, or assert that one is before a time.
    Those with C{DEADLINE_SECONDS}, or a time made from it, only wait.
    """
    if not any(word in source for word in ("time", "monotonic", "perf_counter", "seconds(")):
        return
    yield from _lines_with(_STOPWATCH, source)
    if not _CLOCK.search(source):
        return
    nodes = list(ast.walk(ast.parse(source)))
    readings: set[str] = set()
    deadlines = {"DEADLINE_SECONDS", *re.findall(r"(\w+) = .* \+ DEADLINE_SECONDS", source)}

    def is_reading(node: ast.AST | None) -> bool:
        if isinstance(node, ast.Call):
            return bool(_CLOCK.fullmatch(ast.unparse(node.func) + "("))
        return isinstance(node, ast.Name | ast.Attribute) and ast.unparse(node) in readings

    for node in nodes:
        if isinstance(node, ast.Assign | ast.AnnAssign):
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            pairs = zip(getattr(target, "elts", [target]), getattr(node.value, "elts", [node.value]), strict=False)
            readings.update(ast.unparse(name) for name, value in pairs if is_reading(value))
    lines = source.splitlines()
    for node in nodes:
        if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Sub):
            measures = is_reading(node.left) and is_reading(node.right)
        elif isinstance(node, ast.Call) and getattr(node.func, "attr", "").startswith(("assertLess", "assertGreater")):
            measures = any(map(is_reading, node.args))
        else:
            continue
        if measures and deadlines.isdisjoint(re.findall(r"\w+", lines[node.lineno - 1])):
            yield node.lineno


def short_limits(source: str) -> Iterator[int]:
    """Yield the lines that wait for another process with a limit of less than a minute."""
    if not _SHORT_NUMBER.search(source):
        return
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.Call):
            continue
        name = ast.unparse(node.func).rpartition(".")[2]
        if name in _WAITS:
            limits = [one.value for one in node.keywords if one.arg in ("seconds", "timeout")]
            limits += node.args[_WAITS[name] :][:1]
            numbers = [one.value for one in limits if isinstance(one, ast.Constant)]
            if any(isinstance(number, int | float) and 1 <= number < 60 for number in numbers):
                yield node.lineno


def found(rule: Callable[[str], Iterator[int]], *folders: str) -> list[tuple[str, int]]:
    """Return the files and lines that break a rule."""
    return [(path, line) for folder in folders for path, source in _sources(folder).items() for line in rule(source)]


def found_in_memory(rule: Callable[[str], Iterator[int]]) -> list[tuple[str, int]]:
    """Return the files and lines that break a rule, outside the folders of tests with other processes."""
    sources = {**_sources("tests"), **_sources("simulation")}
    return [(path, line) for path, source in sources.items() if not has_own_stage(Path(path)) for line in rule(source)]


class SuiteTests(SynchronousTestCase):
    """All modules of the tests."""

    def test_imports(self) -> None:
        """No module imports a test module."""
        self.assertEqual(found(imports_of_tests, "tests", "benchmarks"), [], "move the fixture to a support module")

    def test_time(self) -> None:
        """No test measures time, and each exception is still needed."""
        timed = found(measurements, "tests")
        self.assertEqual([one for one in timed if one[0] not in TIMED], [], "count with tests/counting.py")
        self.assertEqual({path for path, _ in timed}, set(TIMED), "remove from TIMED what no longer measures time")

    def test_date(self) -> None:
        """No test in memory reads the real date, and each exception is still needed."""
        dated = found_in_memory(real_dates)
        self.assertEqual([one for one in dated if one[0] not in DATED], [], "use a simulated clock, or openssl_time")
        self.assertEqual(
            sorted(path for path, _ in dated),
            sorted(DATED),
            "each file in DATED may read the date once: remove the other reads, or its entry",
        )

    def test_limits(self) -> None:
        """No test gives another process only seconds, in which it may get no CPU."""
        short = found(short_limits, "tests/real", "tests/browser", "tests/interop", "tests/mesh")
        self.assertEqual(short, [], "use DEADLINE_SECONDS")

    def test_programs(self) -> None:
        """README's command runs the same tests whichever programs are installed."""
        needing = [one for one in found_in_memory(other_programs) if not one[0].endswith("/__main__.py")]
        self.assertEqual(needing, [], "move the test to tests/real or tests/interop")

    def test_seeds(self) -> None:
        """Each random generator has a seed."""
        self.assertEqual(found(unseeded, "tests"), [], "use Random(SEED)")

    def test_docstrings(self) -> None:
        """No test's docstring begins with a word such as "It" or "That" in place of its subject."""
        self.assertEqual(found(vague_docstrings, "tests"), [], "begin the docstring with the test's subject")


class RuleTests(SynchronousTestCase):
    """The rules find what breaks them."""

    def test_examples(self) -> None:
        """Each form is found, and similar code is not."""
        for rule, source, count in (
            (imports_of_tests, "from tests.a.test_b import c", 1),
            (imports_of_tests, "from .test_b import c", 1),
            (imports_of_tests, "def f():\n    from . import a, test_b", 1),
            (imports_of_tests, "from tests.a import (\n    test_b,\n)", 1),
            (imports_of_tests, "import tests.test_b", 1),
            (imports_of_tests, "from txconsul.testing.pytest_plugin import latest_index", 0),
            (measurements, "from time import process_time as now", 1),
            (measurements, "a = agent.cpu_seconds()", 1),
            (measurements, "a, b = 1, time.monotonic()\nc = time.monotonic() - b", 1),
            (measurements, "self.a = time()\nb = time()\nassert b - self.a < 1", 1),
            (measurements, "a = time.time() + 1\nself.assertLess(time.time(), a)", 1),
            (measurements, "end = time.monotonic() + 9\nleft = end - time.monotonic()", 0),
            (measurements, "a = reactor.seconds()\nlate = reactor.seconds() - a > DEADLINE_SECONDS", 0),
            (real_dates, "offset = time() - BEGAN_UTC", 1),
            (real_dates, "Context(now=time.time)", 1),
            (real_dates, "a = datetime.datetime.now(UTC), date.today(), time.gmtime(), reactor.seconds()", 4),
            (real_dates, "from time import time as now", 1),
            (real_dates, "a = clock.next_time(), self.now(), time.monotonic(), time.gmtime(0), openssl_time()", 0),
            (other_programs, "if shutil.which('dig') or find_spec('moto'):", 2),
            (other_programs, "from tests.interop.discovering import needs", 1),
            (other_programs, "from tests.real.process import own_address", 0),
            (short_limits, "until(a, b, seconds=10), self.comes(a, 1, 5), process.wait(2), run(a, timeout=30)", 4),
            (short_limits, "self.comes(a, 5), process.wait_for(a, times=2), stop.wait(0.01), a.wait(DEADLINE)", 0),
            (unseeded, "a = Random()", 1),
            (unseeded, "from random import Random, choice", 1),
            (unseeded, "from random import Random\na = Random(1)", 0),
            (vague_docstrings, 'def test_a(self) -> None:\n    """It stays."""', 1),
            (vague_docstrings, 'async def test_a(\n    self,\n):\n    """\n    So does a key.\n    """', 1),
            (vague_docstrings, 'def test_a(self):\n    """Items stay. They are kept."""', 0),
            (vague_docstrings, 'def helper():\n    """It stays."""', 0),
        ):
            self.assertEqual(len(list(rule(source))), count, source)


class CountingTests(SynchronousTestCase):
    """The limit of lines that replaces a limit of time."""

    def test_tooMany(self) -> None:
        """Too much work fails, even if it catches the error."""
        for source in ("for _ in range(10**6): pass", "try:\n for _ in range(10**6): pass\nexcept Exception: pass"):
            with self.assertRaises(AssertionError), at_most_lines(1000):
                exec(source, {})
