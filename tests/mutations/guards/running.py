"""Imports the product with probes, and runs one test at a time in a forked process, with or without a mutant."""

import ast
import builtins
import gc
import inspect
import json
import os
import pkgutil
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from importlib import import_module, reload
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType
from typing import Any, NamedTuple, NoReturn
from unittest import TestCase, TestLoader, TestResult

from hypothesis import Phase, settings
from twisted.internet import pollreactor

from tests.mutations.guards.conditions import PROBE, Mutant, Probed, digest

PASSED, FAILED, TIMED_OUT, UNSUITABLE = "passed", "failed", "timed out", "unsuitable"
_BY_STATUS = {0: PASSED, 2: UNSUITABLE, -signal.SIGPROF: TIMED_OUT, -signal.SIGALRM: TIMED_OUT}
_MEMORY_BYTES = 4 << 30
_TEST_METHOD = re.compile(r"^    (?:async )?def (test\w*)\(.*\n(?:(?:     .*|    \).*)?\n)*", re.MULTILINE)

#: The places of the probes that were false, and of those that were true.
_seen: tuple[set[str], set[str]] = (set(), set())
_forced: dict[str, bool] = {}


def _probe(place: str, value: object) -> object:
    if place in _forced:
        return _forced[place]
    _seen[bool(value)].add(place)
    return value


class Test(NamedTuple):
    """
    A test that can be run.

    @ivar key: changes with the text of the test, and with that of its module outside of the other tests.
    """

    case: TestCase
    path: str
    key: str


class Run(NamedTuple):
    """The outcome of a test, its CPU time, and the places of the probes that were false and that were true in it."""

    outcome: str
    seconds: float
    seen: list[list[str]]


def import_product(root: Path, modules: Mapping[str, Probed]) -> None:
    """Import all of txconsul, so that no forked process has to. These modules get their probes."""
    # The tests' support modules have imported a part of it without probes, and the default reactor.
    for name in [name for name in sys.modules if re.match(r"txconsul\b|tests\.(?!mutations\b)", name)]:
        del sys.modules[name]
    # Forked processes would share the kernel's object behind the default reactor.
    sys.modules.pop("twisted.internet.reactor", None)
    pollreactor.install()
    setattr(builtins, PROBE, _probe)
    trees = {str(root / path): module.tree for path, module in modules.items() if module.mutants}
    plain = SourceFileLoader.get_code

    def get_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        if loader.path not in trees:
            return plain(loader, name)
        return compile(ast.fix_missing_locations(trees.pop(loader.path)), loader.path, "exec", dont_inherit=True)

    SourceFileLoader.get_code = get_code  # type: ignore[method-assign,assignment]
    for module in pkgutil.walk_packages([str(root / "txconsul")], "txconsul."):
        if not module.name.endswith("__main__"):
            with suppress(ImportError):  # it is for another system, or needs an extra
                import_module(module.name)
    reload(sys.modules["tests"])
    settings.register_profile("mutate", settings(), phases=[Phase.explicit, Phase.generate])
    settings.load_profile("mutate")


@cache
def _texts(path: str) -> tuple[str, dict[str, str]]:
    """Return a digest of a module's text without its tests, and the text of the tests with each name."""
    text = Path(path).read_text()
    tests: dict[str, str] = {}
    for match in _TEST_METHOD.finditer(text):
        tests[match[1]] = tests.get(match[1], "") + match[0].strip()
    return digest(_TEST_METHOD.sub("", text)), tests


def load_tests(path: str) -> Iterator[Test]:
    """Import a module of tests, and yield them."""
    module = import_module(path.removesuffix(".py").replace("/", "."))
    rest, texts = _texts(inspect.getfile(module))
    for name, kind in inspect.getmembers(module, inspect.isclass):
        if issubclass(kind, TestCase):
            for method in TestLoader().getTestCaseNames(kind):
                yield Test(kind(method), path, digest(name, method, rest, texts.get(method, "")))


def _unsuitable(*arguments: object, **keywords: object) -> NoReturn:
    os._exit(2)


class _EndAtOnce(TestResult):
    """Ends the process at the first failure, and writes that to a stream if there is one."""

    def __init__(self, stream: int | None) -> None:
        super().__init__()
        self._stream = stream

    def addError(self, test: TestCase, error: Any) -> None:
        if self._stream is not None:
            cause = str(error[1])[:300]
            os.write(self._stream, f"Not used, because it fails without a mutant: {test.id()}: {cause}\n".encode())
        os._exit(1)

    addFailure = addError
    addSkip = _unsuitable


def _run_here(test: Test, mutant: Mutant | None, seconds: float, folder: str) -> None:
    result = _EndAtOnce(None if mutant else os.dup(2))
    os.chdir(folder)
    tempfile.tempdir = folder
    for stream in (1, 2):
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
    resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_BYTES, _MEMORY_BYTES))
    signal.setitimer(signal.ITIMER_PROF, seconds)
    signal.setitimer(signal.ITIMER_REAL, 20 * seconds)
    # Another process would not have the mutant.
    subprocess.Popen.__init__ = os.fork = os.posix_spawnp = _unsuitable  # type: ignore[method-assign]
    for places in _seen:
        places.clear()
    if mutant is not None:
        _forced[mutant.place] = mutant.value
    test.case.run(result)


def run(test: Test, mutant: Mutant | None, seconds: float) -> Run:
    """Run a test in a process of its own, which may use this much CPU time."""
    gc.freeze()
    kept = {*Path(tempfile.gettempdir()).rglob("*")}
    folder = tempfile.mkdtemp()
    reading, writing = os.pipe()
    if not (process := os.fork()):
        try:
            _run_here(test, mutant, seconds, folder)
            with open(writing, "w") as pipe:
                json.dump([] if mutant else [list(places) for places in _seen], pipe)
            os._exit(0)
        finally:
            os._exit(1)
    os.close(writing)
    with open(reading) as pipe:
        seen = pipe.read()
    _, status, usage = os.wait4(process, 0)
    shutil.rmtree(folder, ignore_errors=True)
    # A module of tests may have made a folder at its import. The next process must find that as it was.
    for path in {*Path(tempfile.gettempdir()).rglob("*")} - kept:
        shutil.rmtree(path, ignore_errors=True) if path.is_dir() else path.unlink(missing_ok=True)
    outcome = _BY_STATUS.get(os.waitstatus_to_exitcode(status), FAILED)
    return Run(outcome, round(usage.ru_utime + usage.ru_stime, 3), json.loads(seen) if outcome == PASSED else [[], []])
