"""
The tests in suites for trial: C{trial -j3 tests.suites.basic}. These suites need no other program:

  - C{slow} and C{searches} have the tests that are marked with L{tests.slow} and L{tests.long_search}.
  - C{planted} has those with L{tests.planted_error}.
  - C{basic} has all others.
  - C{vectors} has the basic tests of the modules that read L{tests.vectors}, which a plain clone lacks.
  - C{agents} has the basic and slow tests with whole agents, for L{tests.tiny_thresholds}.
  - C{changed} has the rules for the whole project, and the basic tests of the packages that have changed.

Of the folders L{OWN_STAGES}, C{long} has the tests with L{tests.long_search}. A suite with a folder's name has its
other tests.
"""

import re
import subprocess
from collections.abc import Iterable, Iterator
from inspect import isfunction
from pathlib import Path
from unittest import TestCase

from twisted.trial.runner import DestructiveTestSuite, ErrorHolder, TestLoader, TestSuite

from tests import ROOT

#: The folders with tests that start agents as processes, or need other programs. Each is a stage of its own.
OWN_STAGES = ("browser", "interop", "mesh", "real", "released")
#: The folders that the suite C{agents} leaves out to save time. Their subjects hardly depend on the size of data.
SMALL_DATA = (
    *("agent/auto_config", "agent/certificates", "agent/secure", "leader/secure"),
    *("providers", "cli/proxy", "rules", "testing", "transports"),
)


def has_own_stage(path: Path) -> bool:
    """Return whether a path, relative to the checkout, is in one of L{OWN_STAGES}."""
    return any(path.is_relative_to(Path("tests", folder)) for folder in OWN_STAGES)


def modules_in(folder: Path, pattern: str = "**/test_*.py") -> set[Path]:
    """Return the test modules in a folder of the checkout, without those of L{OWN_STAGES}."""
    found = (path.relative_to(ROOT) for path in (ROOT / folder).glob(pattern))
    return {path for path in found if not has_own_stage(path)}


def nearest_modules(changed: Path) -> set[Path]:
    """Return the test modules in the folder that corresponds to a file's package, or else in the next one above it."""
    top, *below = changed.parts
    if changed.suffix == ".md" or top not in ("txconsul", "tests", "simulation") or has_own_stage(changed):
        return set()
    if top == "tests" and changed.match("test_*.py"):
        return modules_in(changed.parent, changed.name)
    folder = Path("tests", *(changed.parts if top == "simulation" else below)).parent
    while folder != Path("tests"):
        if found := modules_in(folder, "test_*.py"):
            return found
        folder = folder.parent
    return modules_in(folder, f"test_{changed.stem}.py")


def modules_importing(name: str) -> set[Path]:
    """Return the test modules that import a name, or import a support module that does."""

    def importing(names: Iterable[str], paths: set[Path]) -> set[Path]:
        statement = re.compile(rf"^from .*\b({'|'.join(map(re.escape, names))})\b", re.M)
        return {path for path in paths if statement.search((ROOT / path).read_text())}

    modules = modules_in(Path("tests"))
    support = importing([name], modules_in(Path("tests"), "**/*.py") - modules)
    return importing([name, *map(_module_name, support)], modules)


def uses_cluster(test: TestCase) -> bool:
    """Return whether a method of a test's class names a cluster. Tests of single parts may rely on thresholds."""
    codes = (one.__code__ for base in type(test).__mro__ for one in vars(base).values() if isfunction(one))
    return any("cluster" in name.lower() for code in codes for name in code.co_names + code.co_varnames)


def _module_name(path: Path) -> str:
    return ".".join(path.with_suffix("").parts)


def changed_files() -> list[Path]:
    """Return the files that differ from the branch C{main}, or those of the last commit if there are none."""

    def git(*words: str) -> list[str]:
        return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True).stdout.splitlines()

    base = git("merge-base", "HEAD", "main") or git("merge-base", "HEAD", "origin/main") or ["HEAD"]
    names = git("diff", "--name-only", *base) + git("ls-files", "--others", "--exclude-standard")
    return [Path(name) for name in names or git("diff", "--name-only", "HEAD~")]


def suite_of(test: TestCase) -> str:
    """Return the suite that the mark of a test or of its class names. A module that failed to load is C{basic}."""
    method = getattr(test, getattr(test, "_testMethodName", ""), None)
    marks = {getattr(marked, "suite", None) for marked in (method, test)}
    return next((name for name in ("planted", "searches", "slow") if name in marks), "basic")


def _tests(suite: Iterable[TestCase]) -> Iterator[TestCase]:
    for test in suite:
        yield from _tests(test) if hasattr(test, "addTest") else [test]


def _modules_of_stages(*stages: str) -> set[Path]:
    return {path.relative_to(ROOT) for stage in stages for path in (ROOT / "tests" / stage).glob("**/test_*.py")}


def _load(modules: set[Path], *suites: str) -> TestSuite:
    names = [_module_name(path) for path in sorted(modules)]
    loaded = _tests(TestLoader().loadByNames(names))
    return DestructiveTestSuite([test for test in loaded if suite_of(test) in suites])


def __getattr__(name: str) -> TestSuite:
    """Load a suite when trial asks for it."""
    if name in ("basic", "slow", "searches", "planted"):
        return _load(modules_in(Path("tests")), name)
    if name in OWN_STAGES:
        return _load(_modules_of_stages(name), "basic", "slow")
    if name == "long":
        return _load(_modules_of_stages(*OWN_STAGES), "searches", "planted")
    if name == "vectors":
        return _load(modules_importing("vectors"), "basic")
    if name == "agents":
        small = (modules_in(Path("tests", folder)) for folder in SMALL_DATA)
        modules = modules_importing("MemoryCluster").difference(*small)
        tests = _tests(_load(modules, "basic", "slow"))
        return DestructiveTestSuite([test for test in tests if isinstance(test, ErrorHolder) or uses_cluster(test)])
    if name == "changed":
        rules = {Path("tests/test_layers.py"), *modules_in(Path("tests/rules"))}
        return _load(rules.union(*map(nearest_modules, changed_files())), "basic")
    raise AttributeError(f"there is no suite {name!r}")
