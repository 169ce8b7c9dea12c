"""Lookups in threads, and connections to the addresses of a name."""

import socket
from queue import SimpleQueue
from threading import Event, Thread

from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.protocol import Protocol
from twisted.internet.task import Clock, deferLater
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.waiting import DEADLINE_SECONDS
from txconsul.net import lookups
from txconsul.net.dial_errors import LookupCancelled, LookupFailed
from txconsul.net.dialing import factory_for
from txconsul.net.direct import DirectNetwork
from txconsul.net.host_names import ADDRESSES_MAX, STAGGER_SECONDS, NameConnector, parse_tcp
from txconsul.net.lookups import SystemLookups, names_of_members
from txconsul.transports.twisted_network import TwistedNetwork


class LookupTests(SynchronousTestCase):
    """With two threads of each kind. The names C{slow...} hang until they are released."""

    def setUp(self):
        self.calls, self.asked, self.released = SimpleQueue(), [], Event()
        self.addCleanup(self.released.set)
        self.patch(lookups, "THREADS_MAX", 2)
        self.patch(lookups, "IDLE_SECONDS", 0.01)
        self.patch(socket, "getaddrinfo", self.getaddrinfo)
        self.resolve = SystemLookups(self).resolve_all

    def getaddrinfo(self, name, *_, **__):
        self.asked.append(name)
        if name.startswith("slow"):
            self.released.wait()
        if name.startswith("EAI"):
            raise socket.gaierror(getattr(socket, name), "Try again")
        return [(0, 0, 0, "", address) for address in (("fe80::1", 0, 0, 2), ("10.0.0.1", 0), ("10.0.0.1", 0))]

    def callFromThread(self, *call):
        self.calls.put(call)

    def ended(self, lookup):
        while not lookup.called:
            function, *arguments = self.calls.get(timeout=DEADLINE_SECONDS)
            function(*arguments)
        return lookup

    def assertFound(self, lookup):
        self.assertEqual(self.successResultOf(self.ended(lookup)), ["fe80::1%2", "10.0.0.1"])

    def assertFails(self, name, text):
        error = self.failureResultOf(self.ended(self.resolve(name)), LookupFailed).value
        self.assertEqual(str(error), f"lookup {name}: {text}")

    def test_hanging(self):
        """
        Lookups of one name share a thread. While all threads hang, an ordinary name waits, but C{localhost} and
        members' names are resolved. A cancelled waiting lookup never runs, and one above C{NAMES_MAX} fails.
        """
        slow = [self.resolve("slow1") for _ in range(3)]
        self.assertFound(self.resolve("quick"))
        slow += [self.resolve("slow2"), self.resolve("waiting")]
        for cancelled in (slow.pop(0), self.resolve("dropped")):
            cancelled.cancel()
            self.failureResultOf(cancelled, CancelledError)
        self.assertFound(self.resolve("localhost"))
        with names_of_members():
            self.assertFound(self.resolve("server"))
        self.assertNotIn("waiting", self.asked)
        self.patch(lookups, "NAMES_MAX", 3)
        self.assertFails("more", "3 other lookups are in progress")
        self.released.set()
        for lookup in slow:
            self.assertFound(lookup)
        self.assertCountEqual(self.asked, ["slow1", "quick", "slow2", "localhost", "server", "waiting"])

    def test_errors(self):
        """A lookup fails with "no such host" for an unknown name, and with "try again" for a temporary error."""
        self.assertFails("EAI_NONAME", "no such host")
        self.assertFails("EAI_AGAIN", "try again")

    def test_noThread(self):
        """A lookup without a thread fails, and the next one works."""

        def refuse(thread):
            raise RuntimeError("can't start new thread")

        patch = self.patch(Thread, "start", refuse)
        self.assertFails("quick", "can't start new thread")
        patch.restore()
        self.assertFound(self.resolve("quick"))


class ConnectorTests(SynchronousTestCase):
    """L{NameConnector}."""

    def start(self, lookup, options=""):
        def connect(description, factory):
            self.attempts[parse_tcp(description).host] = attempt = Deferred(), factory
            return attempt[0]

        self.clock, self.attempts = Clock(), {}
        target = parse_tcp(f"tcp:db:80:timeout=5{options}")
        return NameConnector(target, factory_for(Protocol), lookup, connect, self.clock).connected

    def test_staggered(self):
        """
        Attempts alternate between IPv4 and IPv6 addresses, and the next one starts after a pause or an error. Only the
        first connection gets a protocol, and the other attempts are ended.
        """
        connected = self.start(succeed(["::1", "::2", "10.0.0.1", "10.0.0.2"]))
        self.assertEqual([*self.attempts], ["10.0.0.1"])
        self.clock.advance(STAGGER_SECONDS)
        self.attempts["::1"][0].errback(OSError())
        self.assertEqual([*self.attempts], ["10.0.0.1", "::1", "10.0.0.2"])
        protocol = self.attempts["10.0.0.2"][1].buildProtocol(None)
        self.assertIsNone(self.attempts["10.0.0.1"][1].buildProtocol(None))
        self.attempts["10.0.0.2"][0].callback(protocol)
        self.assertIs(self.successResultOf(connected), protocol)
        self.assertEqual((self.attempts["10.0.0.1"][0].called, self.clock.getDelayedCalls()), (True, []))

    def test_manyAddresses(self):
        """The number of attempts is limited, and both families have some."""
        connected = self.start(succeed([*(f"10.0.0.{number}" for number in range(200)), "::1"]))
        self.clock.pump([STAGGER_SECONDS] * 2 * ADDRESSES_MAX)
        self.assertEqual((len(self.attempts), "::1" in self.attempts), (ADDRESSES_MAX, True))
        self.failureResultOf(connected)

    def test_source(self):
        """
        With a C{bindAddress}, only addresses of its IP version are tried, and the connection fails if there is none.
        """
        self.start(succeed(["10.0.0.1", "::1"]), r":bindAddress=\:\:2")
        self.assertEqual([*self.attempts], ["::1"])
        self.failureResultOf(self.start(succeed(["::1"]), ":bindAddress=10.0.0.2"), LookupFailed)

    def test_duringLookup(self):
        """The time limit and a cancellation end the lookup, and say so."""
        connected = self.start(lookup := Deferred())
        self.clock.advance(5)
        self.assertEqual((str(self.failureResultOf(connected).value), lookup.called), ("lookup db: i/o timeout", True))
        connected = self.start(lookup := Deferred())
        connected.cancel()
        self.failureResultOf(connected, LookupCancelled)
        self.assertEqual((lookup.called, self.clock.getDelayedCalls()), (True, []))


class SocketTests(TestCase):
    """The default network and the transport C{twisted}."""

    async def test_laterAddress(self):
        """A connection to a name gets past an address that refuses, in both networks."""
        self.patch(lookups, "IDLE_SECONDS", 0.01)
        self.patch(lookups, "look_up", lambda name: ["127.0.0.2", "127.0.0.1"])
        with socket.create_server(("127.0.0.1", 0)) as listener:
            for network in (DirectNetwork(reactor), TwistedNetwork(DirectNetwork(reactor))):
                protocol = await network.connect(f"tcp:db:{listener.getsockname()[1]}", factory_for(Protocol))
                self.assertEqual(protocol.transport.getPeer().host, "127.0.0.1")
                protocol.transport.abortConnection()
                await deferLater(reactor, 0)
