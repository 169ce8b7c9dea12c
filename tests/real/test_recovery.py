"""The recovery of a server without its group, as a process."""

import json
import sys

from tests.real.process import ProcessTestCase


class RecoveryTests(ProcessTestCase):
    """C{txconsul operator raft recover}, and the start after it."""

    def test_alone(self) -> None:
        """
        After C{recover -alone}, the server starts as the only member, keeps its data, and deletes C{peers.json}. A
        C{peers.json} without voters stops the start with an error instead.
        """
        process = self.started()
        self.put("a", "1")
        self.stopped(process)
        recover = (sys.executable, "-m", "txconsul", "operator", "raft", "recover", f"-data-dir={self.data}")
        command = self.run_program(*recover, "-alone", "-address=127.0.0.9:8300")
        self.assertEqual(command.wait(), 0, command.output)
        peers = self.data / "raft" / "peers.json"
        wish = peers.read_text()
        peers.write_text("[]")
        process = self.run_agent("-config-file", self.configuration())
        self.assertEqual(process.wait(), 1, process.output)
        self.assertIn(f"{peers}: need at least one voter", process.output)
        peers.write_text(wish)
        process = self.run_agent("-config-file", self.configuration())
        process.wait_for("recovered up to entry")
        self.wait_until_it_serves(process)
        self.assertEqual(self.value("a"), b"1")
        self.assertFalse(peers.exists())
        (node_id,) = (one["id"] for one in json.loads(wish))
        servers = self.ask("GET", "/v1/operator/raft/configuration").json()["Servers"]
        self.assertEqual([one["ID"] for one in servers], [node_id])
        self.stopped(process)

    def test_newID(self) -> None:
        """
        A server that starts on old Raft data with a new node ID, given in C{peers.json}, registers its services in the
        catalog under that new ID.
        """
        process = self.started()
        self.comes(lambda: len(self.ask("GET", "/v1/health/service/consul?passing").json()), 1)
        self.stopped(process)
        node_id = "99999999-2222-3333-4444-555555555555"
        peers = [{"id": node_id, "address": f"{self.bind_host}:8300"}]
        (self.data / "raft" / "peers.json").write_text(json.dumps(peers))
        self.started(node_id=node_id, services=[{"name": "web"}])
        self.comes(
            lambda: [row["Node"]["ID"] for row in self.ask("GET", "/v1/health/service/web?passing").json()], [node_id]
        )
