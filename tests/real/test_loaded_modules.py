"""What a client agent has loaded once it runs. L{tests.agent.test_loaded_modules} checks the time before its start."""

import re
import sys

from tests.real.process import LISTENING, ProcessTestCase


class RunningClientTests(ProcessTestCase):
    def test_retryJoin(self) -> None:
        """An agent that joins by an address does not search for plugins, which would import those of all packages."""
        file = self.configuration(server=False, bootstrap_expect=0, retry_join=[self.own_address()[0]])
        process = self.run_program(sys.executable, "-v", "-m", "txconsul", "agent", "-config-file", file)
        process.wait_for(LISTENING)
        process.wait_for("cannot be joined")
        loaded = set(re.findall(r"import '([\w.]+)'", process.output))
        plugins = {name for name in loaded if name.startswith("twisted.plugins.")}
        self.assertEqual(plugins, {"twisted.plugins.txconsul_transports"})
        self.assertEqual(loaded & {"automat", "unittest", "txconsul.raft.runner", "txconsul.state.store"}, set())
