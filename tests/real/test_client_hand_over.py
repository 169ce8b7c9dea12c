"""The signals of a server process that hands its client agents over."""

import socket
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.real.cluster import PATIENT, Cluster
from tests.real.process import Process, environment, own_address
from txconsul.agent.server.stopping.client_hand_over import AGENTS_AT_ONCE
from txconsul.rpc.server_port_protocols import FirstByte

#: An agent whose hand-over does not end by itself.
ENDLESS = """
from txconsul.agent.server.stopping import client_hand_over
client_hand_over.FINISH_SECONDS = 3600
from txconsul.__main__ import run
raise SystemExit(run())
"""


class SignalTests(SynchronousTestCase):
    def test_secondSignal(self):
        """A second SIGTERM ends the hand-over, and the server exits normally."""
        directory = Path(self.mktemp()).absolute()
        directory.mkdir(parents=True)
        cluster = Cluster(directory, servers=2, **PATIENT)
        self.addCleanup(cluster.stop)
        server = cluster.servers[0]
        command = sys.executable, "-c", ENDLESS, "agent", "-config-file", f"{server.name}.json"
        server.process = Process(command, cwd=str(directory), env=environment())
        cluster.start()
        cluster.wait()
        source = own_address()[0], 0
        for _ in range(AGENTS_AT_ONCE + 10):
            connection = socket.create_connection((server.host, 8300), source_address=source)
            self.addCleanup(connection.close)
            connection.sendall(bytes([FirstByte.FRAMES]))
        cluster.wait()  # by its response, the server has read those bytes
        server.end()
        server.process.wait_for("Sending the client agents")
        server.end()
        self.assertEqual(server.process.wait(), 0, server.process.output)
