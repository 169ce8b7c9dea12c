"""One table of a transport's duties, for both ends of tcp:, ssl: and mesh:."""

import json
import sys

from tests import ROOT
from tests.real.client.agent_case import AgentTestCase
from tests.real.client.transport_duties import DUTIES
from tests.real.process import DEADLINE_SECONDS


class DutyTests(AgentTestCase):
    def test_table(self) -> None:
        """
        The client and server transports of C{tcp:}, C{ssl:} and C{mesh:} connections each give the result that the
        table C{DUTIES} expects for every behaviour in it.
        """
        command = (
            sys.executable,
            "-m",
            "tests.real.client.transport_duties",
            self.bind_host,
            str(DEADLINE_SECONDS / 4),
        )
        program = self.run_program(*command, env={"CONSUL_HTTP_ADDR": self.address, "PYTHONPATH": str(ROOT)})
        results = json.loads(program.wait_for(r"^results ").removeprefix("results "))
        wrong = {
            f"{name}, {kind} {end}": found
            for name, (_, expected, others) in DUTIES.items()
            for kind in ("tcp", "ssl", "mesh")
            for end in ("server", "client")
            if (found := results[name][f"{kind} {end}"]) != others.get(kind, expected)
        }
        self.assertFalse(wrong)
