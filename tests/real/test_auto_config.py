"""The example of C{auto_config} in docs/tls.md, with real processes."""

import signal
import sys

from tests.real.auto_config_example import ExampleTestCase
from tests.real.process import AGENT, TWIST

#: An application that runs an agent, and stops it at SIGTERM. Its arguments are the agent's flags.
_APPLICATION = """
import sys
from twisted.internet import reactor
from twisted.logger import globalLogBeginner, textFileLogObserver
from txconsul import make_agent
globalLogBeginner.beginLoggingTo([textFileLogObserver(sys.stdout)], redirectStandardIO=False)
agent = make_agent({}, flags=sys.argv[1:])
agent.when_ready().addCallbacks(lambda _: print("is ready"), lambda reason: print("not ready:", reason.value))
reactor.callWhenRunning(agent.startService)
reactor.addSystemEventTrigger("before", "shutdown", agent.stopService)
reactor.run()
"""


class AutoConfigTests(ExampleTestCase):
    def test_eachWayToStart(self) -> None:
        """
        An agent with C{auto_config} stops cleanly while it waits for the servers, whether it runs as the command, under
        twist or in an application. With a server, the command fetches and saves the configuration, and the other two
        start from that file without the intro token.
        """
        twist, application = (*TWIST, "--log-format=text", "txconsul"), (sys.executable, "-c", _APPLICATION)
        for program in (application, twist, AGENT):
            client = self.run_client(program, "waiting")
            client.wait_for("Attempt 1 has failed")
            if program is not application:
                client.signal(signal.SIGHUP)
                client.wait_for("No reload")
            self.stopped(client)
            self.assertNotIn("Traceback", client.output)
        self.wait_until_it_serves(self.run_server(AGENT))
        for step, program in (("command", AGENT), ("twist", twist), ("application", application)):
            client = self.run_client(program, step)
            self.wait_for_registration(step)
            self.call("web-1", "agent/reload", "PUT")
            self.assertTrue(self.call("web-1", "agent/self")["DebugConfig"]["ACLsEnabled"])
            if program is application:
                client.wait_for("is ready")
            self.stopped(client)
            self.assertNotIn("Traceback", client.output)
            (self.directory / "intro-token").unlink(missing_ok=True)
        self.assertEqual((self.directory / "web-1" / "auto-config.json").stat().st_mode & 0o777, 0o600)
        self.assertEqual(self.node_tokens(), ['Auto Config Token for Node "web-1"'])
