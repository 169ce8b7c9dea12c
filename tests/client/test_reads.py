"""Consistency, age and datacenter of reads and writes."""

import math
from collections.abc import Callable
from typing import Any

from twisted.internet.defer import CancelledError
from twisted.internet.endpoints import clientFromString
from twisted.internet.error import ConnectError
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.testing import MemoryReactorClock

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import Client, Entry, Refused, ServiceEndpoint, Transaction
from txconsul.client.reads import age_of
from txconsul.client.web.instance_lists import InstanceLists, InstanceQuery
from txconsul.net.http_client.response import Response
from txconsul.testing import MemoryCluster


async def _config(client: Any, name: str, **options: Any) -> Any:
    watch = client.kv.watch_config(name, dict[str, str] if name.endswith("/") else str, **options)
    assert await anext(watch)
    return watch


#: Each read. Its result has an age, and is true if the data of L{ReadTestCase.fill} was found.
READS: dict[str, Callable[..., Any]] = {
    "get": lambda it, **options: it.kv.get("app/a", **options),
    "get_all": lambda it, **options: it.kv.get_all("app/", **options),
    "scan": lambda it, **options: anext(it.kv.scan("app/", **options)),
    "transact": lambda it, **options: it.kv.transact(Transaction().get("app/a"), **options),
    "watch": lambda it, **options: anext(it.kv.watch("app/a", **options)),
    "config of a key": lambda it, **options: _config(it, "app/a", **options),
    "config of a folder": lambda it, **options: _config(it, "app/", **options),
    "healthy": lambda it, **options: it.services.healthy("web", **options),
    "watch of a service": lambda it, **options: anext(it.services.watch("web", **options)),
}


class ReadTestCase(ClientTestCase):
    """Each test makes its own cluster."""

    def setUp(self) -> None:
        pass

    def open(self, agent: str = "client1", **options: Any) -> None:
        """Start a cluster, and a program at one of its agents."""
        self.cluster = MemoryCluster(**options).start()
        self.addCleanup(self.cluster.stop)
        token = "root" if "acl" in options.get("configuration", ()) else ""
        self.program = Program(self.cluster, "program", agent, token=token)
        self.client = self.program.client
        self.client._connection.timeout = 30  # longer than an agent waits for a leader

    def fill(self, datacenter: str = "") -> None:
        """Write a key, and register an instance at a port that accepts connections."""
        self.result(self.client.kv.put("app/a", "1", datacenter=datacenter))
        body = '{"Datacenter": "%s", "Node": "n", "Address": "%s", "Service": {"Service": "web", "Port": 8500}}'
        body %= datacenter, self.client._connection.first_address.partition(":")[0]
        self.result(self.client.request("PUT", "/v1/catalog/register", body=body.encode()))
        self.cluster.advance(1)

    def connect(self, **options: Any) -> None:
        """Connect to the instance."""
        factory: Any = Factory.forProtocol(Protocol)
        self.result(ServiceEndpoint(self.client, "web", **options).connect(factory), 20)


class OptionTests(ReadTestCase):
    """What is sent, and what is refused."""

    def test_parameters(self) -> None:
        """Each read sends its consistency, and none by default. Locks and elections are never stale."""
        self.open("server1")
        self.fill()
        sent: set[str] = set()
        send = self.client._connection._send

        def record(method: str, path: str, params: Any, *others: Any, **named: Any) -> Any:
            sent.update(params.keys() & {"stale", "consistent", "cached", "leader"})
            return send(method, path, params, *others, **named)

        async def hold() -> None:
            async with self.client.lock("job") as lock, self.client.semaphore("jobs", 2):
                await self.client.election("job").leader()
                await anext(self.client.election("job").watch())
                for transaction in (Transaction().check_lock(lock), Transaction().put("a", "b")):
                    with self.assertRaisesRegex(ValueError, "cannot be stale"):
                        await self.client.kv.transact(transaction, consistency="stale")

        self.patch(self.client._connection, "_send", record)
        for name, read in READS.items():
            for options in ({}, {"consistency": "consistent"}, {"consistency": "stale"}):
                self.assertEqual((self.result(read(self.client, **options)).age, sent), (0, {*options.values()}), name)
                sent.clear()
        self.result(hold())
        self.assertEqual(sent, {"consistent"})

    @slow
    def test_wrong(self) -> None:
        """
        Reads raise L{ValueError} for an unknown consistency, and for a C{max_age} that is invalid or lacks C{stale}. A
        watch of a key also refuses C{cached}.
        """
        self.open("server1")
        for read in READS.values():
            for options in ({"consistency": "old"}, {"max_age": 1}, {"consistency": "stale", "max_age": math.nan}):
                with self.assertRaisesRegex(ValueError, "consistency|max_age"):
                    self.result(read(self.client, **options))
        self.assertRaises(ValueError, self.client.kv.watch, "a", consistency="cached")
        for text in ("consul:web:consistency=old", "consul:web:max_age=0"):
            self.assertRaises(ValueError, clientFromString, MemoryReactorClock(), text)

    def test_unknownAge(self) -> None:
        """The age of a response is infinite if its server knows no leader and reports 0 as its last contact."""
        headers = {"x-consul-knownleader": "false", "x-consul-lastcontact": "0"}
        self.assertEqual(age_of(Response(200, "", headers, b"", 0)), math.inf)

    def test_comparison(self) -> None:
        """Two reads of an unchanged key are equal, whatever their ages."""
        new, old = Entry("a", b""), Entry("a", b"", age=1)
        self.assertEqual((new != old, len({new, old, Entry("a", b"", lock_index=1)})), (False, 2))


@slow
class ClusterTests(ReadTestCase):
    """Outages, and a second datacenter."""

    def test_noLeader(self) -> None:
        """At a client agent with ACLs, stale reads and discovery need no leader, and cached ones no server."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root", "agent": "root"}}
        self.open(servers=3, clients=1, configuration={"acl": acl})
        self.fill()
        bounded = self.client.services.watch("web", consistency="stale", max_age=5)
        self.result(anext(bounded))
        self.result(
            self.client.request(
                "PUT",
                "/v1/catalog/register",
                body=b'{"Node": "n2", "Address": "10.8.0.1", "Service": {"Service": "web"}}',
            )
        )
        self.cluster.advance(1)
        last, *others = sorted(self.cluster.servers, key=lambda server: server.leads)
        for server in others:
            server.kill()
        self.cluster.advance(40)
        for name, read in READS.items():
            found = self.result(read(self.client, consistency="stale", max_age=100), 2)
            self.assertTrue(found and 39 < found.age < 60, (name, found.age))
        self.assertEqual(self.result(self.client.services.healthy("web", port="admin", consistency="stale")), [])
        self.connect()
        lists = InstanceLists(lambda: self.client, 2)
        web, none = (lists.get(InstanceQuery(name, "", "")) for name in ("web", "none"))
        self.cluster.advance(1)
        self.assertEqual((len(web.result), none.result), (2, []))

        with self.assertLogs("txconsul.client.watch"):
            too_old = [self.start(read(self.client, consistency="stale", max_age=5)) for read in READS.values()]
            too_old.append(self.start(anext(bounded)))
            self.assertRaises(ConnectError, self.connect, max_age=5)
            self.cluster.advance(10)
            for reading in too_old:
                reading.cancel()
                self.failureResultOf(reading, Refused, CancelledError)

            self.connect(consistency="cached")
            last.kill()
            self.cluster.advance(30)
            self.connect(consistency="cached")
            cached = self.result(self.client.services.healthy("web", port="admin", consistency="cached"))
            self.assertGreater(cached.age, 10)

            last.start()
            self.cluster.advance(60)
            self.assertEqual(len(web.result), 2)
        lists.close(wait=False)

    def test_leaderIsAsked(self) -> None:
        """
        A stale read whose result is older than C{max_age} is repeated at the leader. A stale watch at a follower that
        is cut off still gets the next value.
        """
        self.open("server1", servers=3)
        self.fill()
        follower, _, leader = sorted(self.cluster.servers, key=lambda server: server.leads)
        addresses = [f"{server.address}:8500" for server in (follower, leader)]
        client = Client(addresses, network=self.program.network, environment={})
        for name, read in READS.items():
            self.cluster.advance(0.013)
            self.assertEqual(self.result(read(client, consistency="stale", max_age=1e-6)).age, 0, name)
        watch = client.kv.watch("app/a", consistency="stale", max_age=2)
        self.result(anext(watch))
        self.cluster.part([follower.name], [one.name for one in self.cluster.servers if one is not follower])
        leader.ask("PUT", "/v1/kv/app/a", "2")
        entry: Any = self.result(anext(watch), 45)
        self.assertEqual(entry.text, "2")

    def test_datacenter(self) -> None:
        """Each read and write reaches the datacenter that it names, and leaves the client's own alone."""
        self.open(clients=1, datacenters=("dc1", "dc2"), configuration={"kv_events": {"enabled": True}})
        self.cluster.advance(10)
        kv = self.client.kv
        position = self.result(kv.event_position("app/", datacenter="dc2"))
        self.assertRaises(Refused, self.result, kv.event_position("app/", datacenter="dc3"))
        self.fill("dc2")
        self.assertEqual(self.result(anext(kv.events("app/", after=position, datacenter="dc2"))).key, "app/a")
        for name, read in READS.items():
            self.assertTrue(self.result(read(self.client, consistency="stale", datacenter="dc2")), name)
        self.connect(datacenter="dc2")
        self.result(kv.put("b", "", ttl=60, datacenter="dc2"))
        self.result(kv.transact(Transaction().put("c", "").put("d", ""), datacenter="dc2"))
        self.assertTrue(self.result(kv.transact(Transaction().get("c"), datacenter="dc2"))[0])
        self.result(kv.delete("d", datacenter="dc2"))
        self.result(kv.delete_all("app/", datacenter="dc2"))
        self.assertEqual([entry.key for entry in self.result(kv.get_all("", datacenter="dc2"))], ["b", "c"])
        self.assertEqual(self.result(kv.get_all("")), [])
