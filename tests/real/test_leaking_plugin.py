"""A client agent whose plugin leaves a reference cycle in each run of a check."""

import re
import sys

from tests.real.process import COMMAND, LISTENING, ROOT, ProcessTestCase, until

#: Each run leaves 1 MiB, and is frozen meanwhile, as in a busy agent. Its output has the number of runs, and the most
#: cycles that have existed at once.
PLUGIN = """
import gc, weakref
from twisted.internet.defer import succeed
from twisted.plugin import IPlugin
from txconsul.interfaces import ICheck, ICheckKind
from txconsul.records.health import PASSING, CheckResult
from zope.interface import implementer

class Cycle:
    def __init__(self):
        self.me, self.data = self, b"x" * 2**20

@implementer(IPlugin, ICheckKind, ICheck)
class Leaking:
    name, runs_programs, runs, most, cycles = "leaking", False, 0, 0, weakref.WeakSet()

    def check(self, options, timeout, network):
        return self

    def run(self):
        self.cycles.add(cycle := Cycle())
        gc.freeze()
        self.runs, self.most = self.runs + 1, max(self.most, len(self.cycles))
        return succeed(CheckResult(status=PASSING, output=f"{self.runs} {self.most}"))

    def stop(self):
        pass

leaking = Leaking()
"""
AGENT = """
import sys, txconsul.__main__, txconsul.agent.memory.full_collection as collection
collection.INTERVAL_SECONDS = collection.CHECK_SECONDS = {seconds}
sys.exit(txconsul.__main__.run())
"""


class LeakTests(ProcessTestCase):
    def start(self, seconds):
        """Start the agent with 20 such checks, and this time between full collections."""
        (plugins := self.directory / "twisted/plugins").mkdir(parents=True)
        (plugins / "leaking.py").write_text(PLUGIN)
        checks = [{"name": f"c{number}", "plugin": "leaking", "interval": "1s"} for number in range(20)]
        file = self.configuration(server=False, bootstrap_expect=0, checks=checks, enable_debug=True)
        agent = self.run_program(sys.executable, "-c", AGENT.format(seconds=seconds), "agent", "-config-file", file)
        agent.wait_for(LISTENING)

    def most_cycles(self, runs):
        """Wait for so many runs, and return the most cycles that have existed at once."""

        def read():
            done, most = map(int, self.ask("GET", "/v1/agent/checks").json()["c0"]["Output"].split())
            return done >= runs and most

        return until(read, lambda: "the checks do not run")

    def test_bounded(self):
        """
        Periodic full collections free the reference cycles that a plugin's checks leave: in 200 runs, fewer than 100
        exist at once.
        """
        self.start(0.5)
        self.assertLess(self.most_cycles(200), 100)

    def test_debugCommand(self):
        """
        The C{debug} command from the troubleshooting page writes a report that names the class of the leaked objects.
        """
        self.start(3600)
        self.most_cycles(20)
        (words,) = re.findall(r"\$ txconsul (debug -collect.*)", (ROOT / "docs/troubleshooting.md").read_text())
        flags = (f"-http-addr=unix://{self.socket_path}", "-output=out", "-archive=false")
        self.assertEqual(self.run_program(*COMMAND, *words.split(), *flags).wait(), 0)
        text = (self.directory / "out/garbage.txt").read_text()
        self.assertRegex(text, r"\d\d objects, \d+ space\n    twisted.plugins.leaking.Cycle\n")
