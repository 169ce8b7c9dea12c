"""What a client agent knows about relayed datacenters, with and without servers."""

from types import SimpleNamespace

from twisted.internet.defer import Deferred, fail, succeed

from tests.agent.stored.storage import StorageTestCase
from txconsul.agent.dial_out.relayed_datacenters import ANNOUNCE_SECONDS, RETRY, RelayedDatacenters
from txconsul.agent.dial_out.targets import ALL, OPEN_SECONDS, NoWay
from txconsul.agent.stored.files import file_name
from txconsul.basics.event_source import EventSource
from txconsul.errors import NoPathToDatacenter
from txconsul.serf.messages import MemberStatus

PLAIN = SimpleNamespace(tags={}, status=MemberStatus.ALIVE)
RELAYING = SimpleNamespace(tags={"ft_rl": "1"}, status=MemberStatus.ALIVE)


class RelayedDatacentersTests(StorageTestCase):
    """@ivar responding: the other datacenters that respond."""

    def restart(self):
        """Start the agent again, without servers."""
        super().restart()
        self.servers, self.responding = [], set()
        self.link = SimpleNamespace(relayed=None, is_connected=False, on_change=EventSource(), ask_servers=lambda: None)
        self.known = RelayedDatacenters("dc1", self.link, lambda: self.servers, self.probe, self.items, self.clock)
        self.known.startService()
        self.services = (self.known, *self.services)

    def probe(self, datacenter):
        return succeed("") if datacenter in self.responding else fail(NoPathToDatacenter())

    def announce(self, *names):
        self.servers = [RELAYING if names else PLAIN]
        self.link.relayed, self.link.is_connected = frozenset(names), bool(names)
        self.link.on_change.notify()
        self.check()

    def ask(self, datacenter):
        return Deferred.fromCoroutine(self.known.is_relayed(datacenter))

    def read(self, datacenter):
        return Deferred.fromCoroutine(self.known.needs_ports(datacenter))

    def relayed(self):
        """Return which datacenters are relayed, without waiting."""
        return [name for name in ("dc1", "dc2", "dc3") if self.successResultOf(self.ask(name))]

    def test_plainServers(self):
        """With servers that relay nothing, as those of Consul, the agent neither waits nor stores anything."""
        self.announce()
        self.assertFalse(self.successResultOf(self.read("dc2")))
        self.assertEqual((self.relayed(), len(self.items)), ([], 0))
        self.restart()
        self.assertEqual((self.relayed(), self.successResultOf(self.read("dc2"))), ([], False))

    def test_restart(self):
        """After a restart without servers, the agent knows at once which datacenters are relayed."""
        self.announce("dc2")
        self.restart()
        self.assertEqual((self.relayed(), self.known.has_servers), (["dc2"], False))

    def test_damaged(self):
        """If the stored names are damaged, the agent takes no datacenter for open, also after another restart."""
        self.items.put("instances", "dc2", b"")
        self.announce("dc2")
        self.disk.overwrite(file_name("relayed", ""), b"damaged")
        for _ in range(2):
            self.restart()
            self.failureResultOf(self.read("dc2"), NoWay)
        self.announce("dc2")
        self.assertEqual(self.relayed(), ["dc2"])

    def test_outdated(self):
        """Without a control connection, only a datacenter that was open before is open, also after a restart."""
        self.announce()
        self.read("dc3")
        self.announce("dc2")
        self.read("dc4")
        self.link.is_connected = False
        for _ in range(2):
            self.assertEqual([self.successResultOf(self.read(f"dc{n}")) for n in (1, 2, 3, 4)], [0, 1, 0, 0])
            self.failureResultOf(self.read("dc5"), NoWay)
            self.restart()

    def test_neverAsked(self):
        """An agent that has only seen in gossip that its servers relay takes no datacenter for open after a restart."""
        self.servers = [RELAYING]
        self.known.review()
        self.check()
        self.restart()
        self.failureResultOf(self.ask("dc3"), NoWay)

    def test_waitsForServer(self):
        """While a living server is about to name the datacenters, the agent does not trust its stored names."""
        self.announce("dc2")
        self.restart()
        self.servers = [RELAYING]
        waiting = self.ask("dc3")
        self.assertNoResult(waiting)
        self.announce("dc2", "dc3")
        self.assertTrue(self.successResultOf(waiting))

    def test_silentServer(self):
        """If a server relays but does not say what, a read fails, and later ones do not wait again."""
        self.servers = [RELAYING]
        waiting = self.ask("dc2")
        self.settle(OPEN_SECONDS)
        self.failureResultOf(waiting, NoWay)
        self.failureResultOf(self.ask("dc2"), NoWay)

    def test_forgotten(self):
        """A datacenter that the servers no longer name stays relayed for as long as it does not respond."""
        for names in (["dc2"], [ALL]):
            self.announce(*names)
            self.announce()
            self.relayed()
            self.clock.pump([RETRY.longest] * 5)
            self.assertIn("dc2", self.relayed())

    def test_openAgain(self):
        """A datacenter is no longer relayed when it responds and the servers do not name it. The stored item goes."""
        self.announce("dc2")
        self.announce()
        self.responding.add("dc2")
        self.relayed()
        self.clock.pump([0, ANNOUNCE_SECONDS])
        self.assertEqual((self.relayed(), len(self.items)), ([], 0))

    def test_closedAgain(self):
        """A closed datacenter that responds a moment before the servers name it again stays relayed."""
        self.announce("dc2")
        self.announce()
        self.responding.add("dc2")
        self.relayed()
        changes = []
        self.known.on_change.listen(lambda: changes.append(None))
        self.settle(1)
        self.announce("dc2")
        self.settle(ANNOUNCE_SECONDS)
        self.assertEqual((self.relayed(), changes), (["dc2"], []))
