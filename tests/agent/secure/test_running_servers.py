"""A first server looks for a running secured cluster at the hosts of C{retry_join} before it founds one."""

from twisted.internet.defer import Deferred

from tests import slow
from tests.agent.secure.invited import InvitedTestCase
from txconsul.agent.joining.discovery import Discovery
from txconsul.agent.secure.running_servers import HANDSHAKE_SECONDS, LOOKUP_SECONDS
from txconsul.configuration.own_files import MANAGEMENT_TOKEN_FILE, SECURED_AGENT_FILE


@slow
class FirstServerTests(InvitedTestCase):
    """A secured cluster has a server and a client agent. Another server has C{secure} and no data."""

    def setUp(self):
        super().setUp()
        self.create(1, 1).start()
        self.founder = self.cluster.add()
        self.founder.configuration["secure"] = True

    def assertFounds(self, seconds, *entries):
        self.founder.configuration["retry_join"] = [*entries]
        self.founder.start()
        self.cluster.until(lambda: MANAGEMENT_TOKEN_FILE in self.founder.files, seconds + 1)
        self.assertTrue(self.founder.leads)

    def hang_providers(self):
        self.patch(Discovery, "find", lambda discovery, entry: Deferred())

    def test_running(self):
        """The server exits with the address of a running server, whichever port the entry has."""
        for entry in ("server1", f"{self.server.address}:8301"):
            self.assertIn(f"server at {self.server.address}:8300.", self.refusal(self.founder, retry_join=[entry]))

    def test_retry(self):
        """The refusal holds at later starts, while the old servers are down and without C{retry_join}."""
        self.refusal(self.founder, retry_join=["server1"])
        self.server.kill()
        for entries in (["server1"], []):
            self.assertIn("second cluster", self.refusal(self.founder, retry_join=entries))

    def test_nothingStored(self):
        """The refused server stores no credentials, so that it can be invited."""
        self.refusal(self.founder, retry_join=["server1"])
        self.assertNotIn(SECURED_AGENT_FILE, self.founder.files)

    def test_noServers(self):
        """The server's own address, a client agent and an unknown name do not delay the founding."""
        self.assertFounds(0, self.founder.address, "client1", "unknown")

    def test_silent(self):
        """A machine that is off delays the founding by the time for a handshake."""
        self.server.kill(silent=True)
        self.assertFounds(HANDSHAKE_SECONDS, "server1")

    def test_silentOwnAddress(self):
        """The server does not wait for its own advertised address, which may be unreachable from its machine."""
        self.server.kill(silent=True)
        self.founder.configuration["advertise_addr"] = self.server.address
        self.assertFounds(0, self.server.address)

    def test_openServer(self):
        """A server that is not secured does not count."""
        other = self.cluster.add()
        other.configuration = {"server": True, "bootstrap_expect": 1}
        other.start()
        self.cluster.until(lambda: other.leads)
        self.assertFounds(0, other.address)

    def test_hangingLookup(self):
        """A lookup that hangs delays the founding only for a while."""
        self.hang_providers()
        self.assertFounds(LOOKUP_SECONDS, "exec=/bin/find-servers")

    def test_besideHangingLookup(self):
        """A lookup that hangs hides no server of another entry."""
        self.hang_providers()
        self.founder.configuration["retry_join"] = ["exec=/bin/find-servers", "server1"]
        self.founder.start()
        self.cluster.until(lambda: not self.founder.is_up, LOOKUP_SECONDS + 1)
        self.assertIn("second cluster", str(self.founder.failure.value))

    def test_stopped(self):
        """A server that is stopped while it waits ends without an error, and founds nothing."""
        self.server.kill(silent=True)
        self.founder.configuration["retry_join"] = ["server1"]
        self.founder.start()
        self.cluster.advance(1)
        self.cluster.result(self.founder.stop())
        self.cluster.advance(HANDSHAKE_SECONDS)
        self.assertEqual((self.founder.failure, SECURED_AGENT_FILE in self.founder.files), (None, False))
