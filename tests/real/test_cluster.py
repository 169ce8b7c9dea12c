"""A datacenter of processes that are killed, paused and restarted."""

import signal
import socket
import sys

from tests import tries
from tests.real.cluster import HTTP_PORT, PATIENT, Cluster
from tests.real.process import Process, ProcessTestCase

#: The duration of faults. The recovery afterwards takes long on a busy machine.
TROUBLE_SECONDS = tries(5)
DEADLINE_SECONDS = 400.0
#: Connections on which requests wait for a leader to wake.
ASKED = 20
REQUEST = b"GET /v1/kv/colour?raw HTTP/1.1\r\nHost: x\r\n\r\n"


class ClusterFaultsTests(ProcessTestCase):
    """C{python -m tests.real.cluster_faults}"""

    def end(self, process: Process) -> None:
        """Let it end its agents, if it still runs."""
        if process.popen.poll() is None:
            process.signal(signal.SIGTERM)
            process.wait()

    def test_faults(self) -> None:
        """No acknowledged write is lost, and the answers to clients are linearizable."""
        process = self.run_program(
            *(sys.executable, "-m", "tests.real.cluster_faults", "--seconds", str(TROUBLE_SECONDS)),
            env={"TMPDIR": str(self.directory)},
        )
        self.addCleanup(self.end, process)
        self.assertEqual(process.wait(DEADLINE_SECONDS), 0, process.output)
        process.wait_for("writes of keys of their own were acknowledged, 0 of them are lost")
        process.wait_for("registers: .* operations are linearizable")


class PausedLeaderTests(ProcessTestCase):
    """A leader that was suspended, and has not noticed it yet."""

    def test_past(self) -> None:
        """
        A leader that resumes after a pause answers reads with the value that the other servers wrote meanwhile, even
        for requests that were already waiting on its open connections.
        """
        cluster = Cluster(self.directory, **PATIENT)
        self.addCleanup(cluster.stop)
        cluster.start()
        cluster.wait()
        self.comes(lambda: cluster.servers[0].ask("PUT", "/v1/kv/colour", "old").body.strip(), b"true")
        leader = cluster.wait_for_leader()
        links = [socket.create_connection((leader.host, HTTP_PORT), DEADLINE_SECONDS) for _ in range(ASKED)]
        for link in links:
            self.addCleanup(link.close)
            link.sendall(REQUEST)
            self.assertTrue(link.recv(1 << 16).endswith(b"old"))
        leader.pause()
        other = next(agent for agent in cluster.servers if agent is not leader)
        self.comes(lambda: other.ask("PUT", "/v1/kv/colour", "new").body.strip(), b"true", DEADLINE_SECONDS)
        for link in links:
            link.sendall(REQUEST)
        leader.resume()
        for link in links:
            answer = link.recv(1 << 16)
            self.assertTrue(answer.endswith(b"new"), answer)
