"""
The tests. Those that search (random input, random schedules, simulated worlds, servers killed again and again) try only
a small sample, and the longest searches are skipped. With C{TXCONSUL_TRIES=10} in the environment, as in CI, all run
and try about thirty times as much.
"""

import os
import sys
from pathlib import Path
from typing import TypeVar

from hypothesis import HealthCheck, settings
from hypothesis.configuration import set_hypothesis_home_dir
from twisted.trial import util

from txconsul.testing.read_check import check_reads

ROOT = Path(__file__).resolve().parents[1]
_FACTOR = float(os.environ.get("TXCONSUL_TRIES", "0.3"))
Test = TypeVar("Test")


def tries(number: int) -> int:
    """How much to try where C{TXCONSUL_TRIES=1} tries C{number}."""
    return max(1, round(number * _FACTOR))


def long_search(test: Test) -> Test:
    """Decorate a test that cannot do with a sample: it needs at least C{TXCONSUL_TRIES=1}."""
    if _FACTOR < 1:
        test.skip = "a long search: set TXCONSUL_TRIES=10"  # type: ignore[attr-defined]
    return test


# A busy machine is slow: no test fails for that. What a test waits for has a deadline of its own (tests/waiting.py).
util.DEFAULT_TIMEOUT_DURATION = 600.0
# It collects the constants of all our modules. All processes and later runs share what it found.
set_hypothesis_home_dir(ROOT / ".hypothesis")
settings.register_profile(
    "txconsul", max_examples=tries(30), deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("txconsul")

# In this process, a read fails if it uses a part of the state that its watch keys do not cover.
check_reads()

if sys.dont_write_bytecode:
    # Hundreds of programs are started, and each would compile all modules anew: all, and later runs, share a folder.
    sys.dont_write_bytecode = False
    sys.pycache_prefix = os.environ["PYTHONPYCACHEPREFIX"] = str(ROOT / ".ci" / "bytecode")
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
