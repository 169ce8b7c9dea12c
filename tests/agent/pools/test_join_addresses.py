"""Resolving addresses and joining: by a resolver, and by a DNS server over TCP."""

from typing import Any

from twisted.internet.defer import CancelledError, Deferred, fail, succeed
from twisted.internet.error import ConnectionRefusedError, DNSLookupError
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.checks.peers import PeerCase
from txconsul.agent.pools.dns_over_tcp import first_nameserver, resolve_over_tcp, system_nameserver
from txconsul.agent.pools.join_addresses import CannotJoin, CannotResolve, join_all, resolve
from txconsul.api.dns.message import AAAA, ANY, CNAME, NXDOMAIN, A, Message, ResourceRecord, decode, encode, make_name
from txconsul.gossip.addresses import BadAddress


class Names:
    """A network that resolves names, with all ports closed."""

    def __init__(self, **known: list[str]) -> None:
        self.clock = Clock()
        self.known = known
        self.asked: list[str] = []
        self.dialled: list[str] = []

    def resolve_all(self, name: str) -> Any:
        """See L{INetwork<txconsul.interfaces.INetwork>}."""
        self.asked.append(name)
        return succeed(self.known[name]) if name in self.known else fail(DNSLookupError(name))

    def connect(self, description: str, factory: Any) -> Any:
        """Refuse the connection."""
        self.dialled.append(description)
        return fail(ConnectionRefusedError())


class ResolveTests(SynchronousTestCase):
    """Resolving one text."""

    def setUp(self) -> None:
        """Create a resolver."""
        self.network: Any = Names(db1=["10.0.0.1", "fd00::1"], **{"db.example.com": ["10.0.0.3"]})

    def test_address(self) -> None:
        """
        L{resolve} returns an IP address without a DNS query, with its own port or the default one, and ignores a node
        name before a slash.
        """
        found = self.successResultOf(resolve(self.network, "[FD00::2]:7", 8301))
        self.assertEqual((found, self.network.asked), ([("fd00::2", 7)], []))
        self.assertEqual(self.successResultOf(resolve(self.network, "n/10.0.0.2", 8301)), [("10.0.0.2", 8301)])

    def test_name(self) -> None:
        """All IPv4 and IPv6 addresses of a name are returned."""
        found = self.successResultOf(resolve(self.network, "db1:7", 8301))
        self.assertEqual(found, [("10.0.0.1", 7), ("fd00::1", 7)])

    def test_unknown(self) -> None:
        """Unknown names and invalid addresses are errors."""
        failure = self.failureResultOf(resolve(self.network, "db2", 8301), CannotResolve)
        self.assertEqual(failure.getErrorMessage(), "lookup db2: no such host")
        self.failureResultOf(resolve(self.network, "db2:x", 8301), BadAddress)

    def test_nothingIsRun(self) -> None:
        """
        An entry that would run a program in a configuration is only a name here, since any HTTP client may send it.
        """
        for text in ("exec=true", "provider=aws tag=x"):
            failure = self.failureResultOf(resolve(self.network, text, 8301), CannotResolve)
            self.assertEqual(failure.getErrorMessage(), f"lookup {text}: no such host")

    def test_nameserverAway(self) -> None:
        """If no DNS server responds over TCP, the resolver is used; names without dots always use the resolver."""
        found = Deferred.fromCoroutine(resolve(self.network, "db.example.com", 8301, nameserver=("192.0.2.1", 53)))
        self.assertEqual(self.successResultOf(found), [("10.0.0.3", 8301)])
        self.assertEqual(self.network.dialled, ["tcp:192.0.2.1:53"])
        self.successResultOf(resolve(self.network, "db1", 8301, nameserver=("192.0.2.1", 53)))
        self.assertEqual(len(self.network.dialled), 1)


class JoinTests(SynchronousTestCase):
    """Several texts."""

    def setUp(self) -> None:
        """Create a pool where some members can be joined."""
        self.network: Any = Names(db=["10.0.0.1", "10.0.0.2"])
        self.tried: list[tuple[str, int]] = []
        self.there = {"10.0.0.2"}

    def join(self, host: str, port: int) -> Deferred[None]:
        """Join through one member."""
        self.tried.append((host, port))
        return succeed(None) if host in self.there else fail(ValueError("nobody is there"))

    def test_all(self) -> None:
        """
        All addresses of each name are tried, and the successful joins are counted, whatever happens to the others.
        """
        joined = Deferred.fromCoroutine(
            join_all(self.network, ["db", "nowhere", "[fd00::9]:1", "10.0.0.2:7"], 8301, self.join, Clock())
        )
        self.assertEqual(self.successResultOf(joined), 2)
        self.assertEqual(self.tried, [("10.0.0.1", 8301), ("10.0.0.2", 8301), ("fd00::9", 1), ("10.0.0.2", 7)])

    def test_nobody(self) -> None:
        """If no join succeeds, each failure has its own line."""
        joined = Deferred.fromCoroutine(join_all(self.network, ["fd00::9", "nowhere", "h:x"], 8301, self.join, Clock()))
        failure = self.failureResultOf(joined, CannotJoin)
        self.assertEqual(
            failure.getErrorMessage(),
            "3 errors occurred:\n"
            "\t* Failed to join [fd00::9]:8301: nobody is there\n"
            "\t* Failed to resolve nowhere: lookup nowhere: no such host\n"
            '\t* Failed to resolve h:x: strconv.ParseUint: parsing "x": invalid syntax\n\n',
        )

    def test_silent(self) -> None:
        """
        L{join_all} tries the next address after one second if the first does not respond. A cancelled join tries no
        further address and leaves no delayed call.
        """
        clock, silent = Clock(), Deferred()

        def join(host, port):
            return silent if host == "10.0.0.9" else self.join(host, port)

        joined = Deferred.fromCoroutine(join_all(self.network, ["10.0.0.9", "10.0.0.2"], 8301, join, clock))
        self.assertEqual(self.tried, [])
        clock.advance(1)
        self.assertEqual(self.tried, [("10.0.0.2", 8301)])
        silent.errback(ValueError("timeout"))
        self.assertEqual(self.successResultOf(joined), 1)
        silent = Deferred()
        joined = Deferred.fromCoroutine(join_all(self.network, ["10.0.0.9", "10.0.0.2"], 8301, join, clock))
        joined.cancel()
        self.failureResultOf(joined, CancelledError)
        self.assertEqual((len(self.tried), clock.getDelayedCalls()), (1, []))

    def test_none(self) -> None:
        """L{join_all} returns 0 for an empty list of addresses, and does not fail."""
        self.assertEqual(self.successResultOf(join_all(self.network, [], 8301, self.join, Clock())), 0)


class Nameserver(Protocol):
    """A DNS server over TCP with the test's responses."""

    records: tuple[ResourceRecord, ...] = ()
    rcode = 0

    def dataReceived(self, data: bytes) -> None:
        """Handle a query."""
        assert self.transport is not None
        asked = decode(data[2:])
        assert asked.questions[0].type == ANY and asked.recursion_desired
        answer = Message(
            id=asked.id, response=True, questions=asked.questions, rcode=self.rcode, answer=list(self.records)
        )
        packet = encode(answer)
        self.transport.write(len(packet).to_bytes(2, "big") + packet)


class NameserverTests(PeerCase):
    """Names resolved over TCP."""

    async def ask(self, name: str = "db.example.com") -> list[str]:
        """Send a query."""
        host, _, port = (await self.listen(Factory.forProtocol(Nameserver))).partition(":")
        found = await resolve_over_tcp(self.network, name, (host, int(port)))
        await self.settled()
        return found

    async def test_all(self) -> None:
        """All IPv4 and IPv6 addresses are returned without duplicates; other and malformed records are ignored."""
        name = make_name("db.example.com")
        v4 = [ResourceRecord(name, A, 1, (bytes([10, 0, 0, host]),)) for host in (1, 2, 3, 4, 5, 1)]
        v6 = ResourceRecord(name, AAAA, 1, (b"\xfd" + bytes(14) + b"\1",))
        odd = [ResourceRecord(name, CNAME, 1, (make_name("x."),)), ResourceRecord(name, A, 1, (b"abc",))]
        self.patch(Nameserver, "records", (*odd, *v4, v6))
        found = await self.ask()
        self.assertEqual(found, [*(f"10.0.0.{host}" for host in range(1, 6)), "fd00::1"])

    async def test_none(self) -> None:
        """L{resolve_over_tcp} returns no addresses for a name that does not exist, or that is not valid in DNS."""
        self.patch(Nameserver, "rcode", NXDOMAIN)
        self.assertEqual(await self.ask(), [])
        self.assertEqual(await self.ask("a..b"), [])
        self.assertEqual(await self.ask("a" * 64 + ".b"), [])


class ConfigurationTests(SynchronousTestCase):
    """The configured DNS server."""

    def test_first(self) -> None:
        """
        L{first_nameserver} returns the first server in the text of C{resolv.conf}, ignoring comments and incomplete
        lines, or C{None} if there is none.
        """
        text = "# nameserver 10.0.0.1\noptions edns0\nnameserver\nnameserver\t10.0.0.2 # x\nnameserver 10.0.0.3\n"
        self.assertEqual(first_nameserver(text), ("10.0.0.2", 53))
        self.assertIsNone(first_nameserver(""))

    def test_file(self) -> None:
        """
        L{system_nameserver} returns C{None} while its file is missing, and the server once the file exists, even if it
        contains invalid bytes.
        """
        path = self.mktemp()
        self.assertIsNone(system_nameserver(path))
        with open(path, "wb") as file:
            file.write(b"\xff\nnameserver ::1\n")
        self.assertEqual(system_nameserver(path), ("::1", 53))
