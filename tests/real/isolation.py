"""
Run tests that use clouds' libraries where no other machine can be reached: in a network namespace with nothing but the
loopback interface, without the user's environment and home.
"""

import os
import socket
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.waiting import DEADLINE_SECONDS

ROOT = Path(__file__).resolve().parents[2]
#: A user namespace, where no rights are needed to make a network namespace with nothing but loopback. All programs
#: in it end with the first one.
ISOLATED = (
    *("unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"),
    *("sh", "-c", 'ip link set lo up && exec "$@"', "sh"),
)


def isolated_if_possible() -> tuple[str, ...]:
    """Return the words that run a command in such a namespace; none if this system cannot make one."""
    try:
        subprocess.run([*ISOLATED, "true"], check=True, capture_output=True, timeout=DEADLINE_SECONDS)
    except OSError, subprocess.SubprocessError:
        return ()
    return ISOLATED


def run_isolated(case: SynchronousTestCase, module: str, *libraries: str) -> None:
    """
    Run the tests of a module in such a namespace. They must pass, and none may be skipped.

    @param libraries: what they need. If one is not installed, C{case} is skipped.
    """
    for library in libraries:
        if find_spec(library) is None:
            raise SkipTest(f"{library} is not installed")
    try:
        subprocess.run([*ISOLATED, "true"], check=True, capture_output=True, timeout=DEADLINE_SECONDS)
    except (OSError, subprocess.SubprocessError) as error:
        raise SkipTest(f"no network namespace can be made here: {error}") from None
    home = os.path.abspath(case.mktemp())
    os.makedirs(home)
    environment = {
        "PATH": os.environ.get("PATH", ""),
        "PYTHONPATH": os.pathsep.join(filter(None, [str(ROOT), os.environ.get("TXCONSUL_TEST_SITE")])),
        "HOME": home,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    trial = [sys.executable, "-m", "twisted.trial", "--reporter=text", f"--temp-directory={home}/trial"]
    ended = subprocess.run(
        [*ISOLATED, *trial, module], env=environment, capture_output=True, text=True, timeout=5 * DEADLINE_SECONDS
    )
    case.assertEqual(ended.returncode, 0, ended.stdout + ended.stderr)
    case.assertNotIn("skips=", ended.stdout)


def require_isolation() -> None:
    """Skip the present test where other machines could be reached."""
    isolated = [name for _, name in socket.if_nameindex()] == ["lo"]
    if not isolated or os.environ.get("AWS_EC2_METADATA_DISABLED") != "true":
        raise SkipTest("runs only in the network namespace that tests.real.isolation makes")
