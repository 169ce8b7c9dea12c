"""The credentials of a secured agent get to its other parts, and to its files."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory

from tests import slow
from tests.agent.lifecycle.one_agent import INVITATION, OneAgentTestCase
from tests.agent.secure.operated import OperatedTestCase
from txconsul.agent.lifecycle.parts.secured import _reachable
from txconsul.agent.secure.renewal import VERSION_TAG
from txconsul.assembly.startup import log_file
from txconsul.configuration.addresses import ListenAddress
from txconsul.configuration.own_files import LISTENERS_FILE, SECURED_AGENT_FILE
from txconsul.serf.keyring_tag import RING_TAG
from txconsul.system.process.child_processes import INVITATION_VARIABLE


@slow
class FileTests(OneAgentTestCase):
    def test_listeners(self):
        """
        The file of listeners that C{txconsul env} reads has the plain HTTP address, but neither one that needs the
        PROXY protocol nor a socket inherited from systemd.
        """
        self.begin(secure=True, addresses={"http": "127.0.0.1 haproxy:tcp:8555:interface=127.0.0.1"})
        self.assertEqual(json.loads((self.host.data / LISTENERS_FILE).read_bytes())["http"], ["127.0.0.1:8500"])
        inherited = ListenAddress(description="systemd:domain=INET:index=0")
        self.assertEqual(_reachable([inherited], self.host.agent.reloading.current), [])

    def test_socket(self):
        """C{txconsul env} also gets a Unix socket. The agent warns when its file is deleted."""
        path = Path(self.enterContext(TemporaryDirectory()), "http")  # its path must be short
        self.begin(secure=True, addresses={"http": f"unix://{path}"})
        self.assertEqual(json.loads((self.host.data / LISTENERS_FILE).read_bytes())["http"], [f"unix://{path}"])
        for change, warnings in ((path.touch, ()), (path.unlink, ("lost-socket",))):
            change()  # the simulated network makes no file
            self.cluster.advance(11)
            self.assertEqual(self.host.warnings, warnings)

    def test_spentInvitation(self):
        """An agent that is admitted starts although the file of its invitation is gone."""
        self.begin(secure=True)
        self.stop()
        del self.settings["secure"], self.settings["bootstrap"]
        self.begin(invitation_file=str(self.folder / "none"))

    def test_lostKey(self):
        """The agent warns if the file with its key has another content."""
        self.begin(secure=True)
        self.assertEqual(self.host.warnings, ())
        (self.host.data / SECURED_AGENT_FILE).write_text("{}")
        self.cluster.advance(11)
        self.assertEqual(self.host.warnings, ("lost-data-files",))

    def test_stop(self):
        """An agent's stop does not finish while the lock for writing its credentials is held."""
        self.begin(secure=True)
        writing = self.successResultOf(self.host.agent.secured._lock.acquire())
        stopped = self.host.stop()
        self.cluster.advance(10)
        self.assertNoResult(stopped)
        writing.release()
        self.successResultOf(stopped)


class WaitingTests(OneAgentTestCase):
    """A client agent whose invitation is from servers that do not respond."""

    def setUp(self):
        super().setUp()
        self.settings = {}
        self.host.variables[INVITATION_VARIABLE] = INVITATION.line()
        self.configure(log_file=str(self.folder / "agent.log"))
        self.host.start()
        self.cluster.advance(1)

    def test_hangUp(self):
        """SIGHUP makes an agent that still waits for its admission create its deleted log file again."""
        log = log_file(self.host._load_configuration())
        log.open()
        self.addCleanup(log.close)
        (self.folder / "agent.log").unlink()
        self.host._service.hang_up(log)
        self.assertTrue((self.folder / "agent.log").exists())

    def test_stop(self):
        """An agent that is stopped while it waits for its admission can start again with the same data directory."""
        stopped = self.host._service
        self.stop()
        self.host.start()
        self.assertEqual((stopped.running, self.host.failure), (False, None))


@slow
class ClusterTests(OperatedTestCase):
    def test_tags(self):
        """
        A newly started client agent has the same gossip tags for the CA's roots and the gossip keys as the server.
        """
        server, client = (host.agent.pools.lan.tags for host in self.start(1, 1).agents.values())
        for name in (VERSION_TAG, RING_TAG):
            self.assertEqual(client.get(name), server[name])

    def test_storedServers(self):
        """
        A restarted client agent finds its server at the stored address, although the server starts later and its RPC
        port is blocked.
        """
        cluster = self.start(1, 1)
        client = cluster["client1"]
        for agent in cluster.agents.values():
            agent.kill()
        cluster.wire.block("client1", "server1", "TCP", 8300)
        client.start()
        cluster.advance(5)
        cluster["server1"].start()
        cluster.until(lambda: client.agent.routing.router.locals(), 40)

    @slow
    def test_distrustBetweenClients(self):
        """
        After C{rotate-authority -distrust}, a client agent closes all the TLS connections that it had with other client
        agents.
        """
        cluster = self.start(1, 2, configuration={"transports": {"lan": "tls"}})
        cluster.advance(3)
        tls = cluster["client1"].agent.tls
        before = {transport for transport, peer in tls.open_connections() if not peer.is_server}
        self.assertTrue(before)
        self.command(cluster["server1"], "rotate-authority", "-distrust")
        self.wait(lambda: before.isdisjoint(transport for transport, _ in tls.open_connections()), 10)

    def test_unconfirmedAddress(self):
        """The log says why Raft does not use an address from gossip."""
        cluster = self.start(1, 0)
        cluster["server1"].agent.server.guards.addresses.address_for_raft("other", "10.0.0.99:8300")
        cluster.advance(5)
        self.assertIn("Raft does not use the new address of server id=other", "".join(self.logged))
