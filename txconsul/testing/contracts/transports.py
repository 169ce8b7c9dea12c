"""Tests that every provider of ITransportProvider must pass."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IListeningPort, IReactorTime
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.python.components import proxyForInterface
from twisted.python.failure import Failure
from zope.interface.verify import verifyObject

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.cli.commands.tls.certificates import CLIENT_AUTH, SERVER_AUTH, new_authority, read_authority, save
from txconsul.configuration import agent_flags, load
from txconsul.embedding import make_agent
from txconsul.interfaces import INetwork, ITransportProvider
from txconsul.metrics.metrics import Metrics
from txconsul.net.direct import DirectNetwork
from txconsul.net.http.client import request
from txconsul.net.interfaces import IReactor
from txconsul.testing.contracts.hosts import PATIENCE_SECONDS
from txconsul.testing.contracts.streams import Collector, Connect, Echo, StreamContract, payload
from txconsul.testing.free_ports import LOOPBACK, FreePorts
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster
from txconsul.transports.context import Link, Traffic, TransportContext

_TRAFFIC: Mapping[Link, Sequence[Traffic]] = {
    "lan": ["gossip"],
    "rpc": ["calls"],
    "wan": ["gossip", "calls"],
    "clients": ["requests"],
}
#: The default size of gossip's largest packet.
_PACKET_BYTES = 1400
_ECHO: Factory[Any] = Factory.forProtocol(Echo)


def _server_settings(directory: Path, node_name: str, datacenter: str) -> dict[str, Any]:
    """Write a server's certificate, and return its configuration."""
    names = "ca", "ca-key", node_name, f"{node_name}-key"
    ca, ca_key, certificate, key = (str(directory / f"{name}.pem") for name in names)
    if not os.path.exists(ca):
        directory.mkdir(parents=True, exist_ok=True)
        save(new_authority("", 1, [], ""), ca, ca_key)
    name = f"server.{datacenter}.consul"
    pair = read_authority(ca, ca_key).sign([name], [], [SERVER_AUTH, CLIENT_AUTH], name, 1)
    Path(certificate).write_bytes(pair.certificate)
    Path(key).write_bytes(pair.key)
    checks = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)
    return {
        "server": True,
        "node_name": node_name,
        "datacenter": datacenter,
        "bind_addr": LOOPBACK,
        "data_dir": str(directory),
        "tls": {"internal_rpc": {"ca_file": ca, "cert_file": certificate, "key_file": key, **checks}},
    }


def server_context(directory: Path, node_name: str, datacenter: str, link: Link, traffic: Traffic) -> TransportContext:
    """
    Make the context of a server that requires and verifies TLS.

    @param directory: gets its certificate, and a CA if it has none yet.
    """
    keys = _server_settings(directory, node_name, datacenter)
    return TransportContext(
        link=link,
        traffic=traffic,
        datacenter=datacenter,
        node_name=node_name,
        is_server=True,
        tls=InternalTLS(load(agent_flags([]), defaults=keys)),
        metrics=Metrics(),
    )


class _Packets(DatagramProtocol):
    noisy = False
    transport: Any

    def __init__(self) -> None:
        self.received: list[tuple[bytes, tuple[str, int]]] = []

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        self.received.append((datagram, addr))


class _Unused(proxyForInterface(INetwork)):  # type: ignore[misc]
    """Records the calls that would open something."""

    def __init__(self, original: INetwork) -> None:
        self.original = original
        self.opened: list[str] = []

    def listen(self, description: str, _: object) -> Deferred[None]:
        self.opened.append(description)
        return Deferred()

    connect = datagrams = listen


class _End(NamedTuple):
    """One side of a link."""

    network: INetwork
    host: str
    port: int
    has_datagrams: bool
    packets: _Packets
    ports: list[IListeningPort]

    @property
    def address(self) -> tuple[str, int]:
        return self.host, self.port


class TransportContract(StreamContract):
    """
    Tests of an L{ITransportProvider<txconsul.interfaces.ITransportProvider>}. Mix this into a trial C{TestCase}.

    Two servers with certificates talk over each link, on a simulated network. Add other hosts that the transport needs,
    such as a proxy, to C{self.wire} in C{setUp}. As in an agent, calls of the link C{wan} arrive on the default
    network, and clients connect from it.

    @ivar options: valid options.
    @ivar bad_options: options that must be refused.
    @ivar links: those that the transport can carry.
    @ivar reactor: set it to the global reactor if the transport opens sockets itself. The tests then run on loopback.
    """

    options: Mapping[str, str] = {}
    bad_options: Sequence[Mapping[str, str]] = ()
    links: Sequence[Link] = ("lan", "rpc", "wan", "clients")
    reactor: IReactor | None = None
    timeout = PATIENCE_SECONDS

    def make_provider(self) -> ITransportProvider:
        """The plugin."""
        raise NotImplementedError

    # ---- the two ends ----

    @property
    def _real_clock(self) -> IReactorTime | None:
        return self.reactor

    def _ways_to_connect(self, *, with_flow_control: bool) -> list[Connect]:
        async def connect(use: tuple[Link, Traffic], factory: Factory) -> Collector:
            caller, callee = await self._open_link(*use, factory)
            return await self._result(self._connect(caller, *callee.address), "connect")

        return [partial(connect, use) for use in self._uses() if not with_flow_control or use[1] != "gossip"]

    @cached_property
    def _hosts(self) -> list[tuple[INetwork, str]]:
        if self.reactor is not None:
            return [(DirectNetwork(self.reactor), LOOPBACK)] * 2
        return [(self.wire.host(f"node{number}", f"10.0.0.{number}"), f"10.0.0.{number}") for number in (1, 2)]

    @cached_property
    def _directory(self) -> Path:
        return Path(self.mktemp())

    @cached_property
    def _contexts(self) -> dict[tuple[int, str], TransportContext]:
        return {}

    @cached_property
    def _ports(self) -> Iterator[int]:
        """Port numbers that nothing uses."""
        if self.reactor is None:
            return iter(range(8300, 8400))
        free = FreePorts(self.reactor)
        self.addCleanup(free.close)
        return map(free.port, range(1, 100))

    def _context(self, side: int, link: Link, traffic: Traffic, port: int = 8301) -> TransportContext:
        datacenter = "dc2" if link == "wan" and side else "dc1"
        if (side, datacenter) not in self._contexts:
            self._contexts[side, datacenter] = server_context(
                self._directory, f"node{side + 1}", datacenter, link, traffic
            )
        context = replace(self._contexts[side, datacenter], link=link, traffic=traffic, metrics=Metrics())
        return replace(context, advertised=(self._hosts[side][1], port)) if traffic == "gossip" else context

    def _uses(self) -> list[tuple[Link, Traffic]]:
        return [(link, traffic) for link in self.links for traffic in _TRAFFIC[link]]

    async def _open_link(self, link: Link, traffic: Traffic, factory: Factory = _ECHO) -> tuple[_End, _End]:
        """The side that connects, and the side that accepts."""
        plain_side = {("wan", "calls"): 1, ("clients", "requests"): 0}.get((link, traffic))
        ends = []
        for side, (network, host) in enumerate(self._hosts):
            port = next(self._ports)
            if side != plain_side:
                network = self.make_provider().network(
                    dict(self.options), network, self._context(side, link, traffic, port)
                )
            end = _End(network, host, port, traffic == "gossip", _Packets(), [])
            self.addCleanup(lambda opened: Deferred.fromCoroutine(self._close(opened)), end)
            if side or end.has_datagrams:
                await self._listen(end, factory)
            ends.append(end)
        return ends[0], ends[1]

    async def _listen(self, end: _End, factory: Factory = _ECHO) -> None:
        where = f"{end.port}:interface={end.host}"
        end.ports.append(await self._result(end.network.listen(f"tcp:{where}", factory), "listen"))
        if end.has_datagrams:
            end.ports.append(await self._result(end.network.datagrams(f"udp:{where}", end.packets), "datagrams"))

    async def _close(self, end: _End) -> None:
        while end.ports:
            await self._result(maybeDeferred(end.ports.pop(0).stopListening), "stopListening")

    def _connect(self, end: _End, host: str, port: int) -> Deferred[Collector]:
        connected: Deferred[Collector] = end.network.connect(f"tcp:{host}:{port}", Factory.forProtocol(Collector))
        return connected

    async def _echo(self, caller: _End, callee: _End, data: bytes) -> None:
        client = await self._result(self._connect(caller, *callee.address), "connect")
        client.transport.write(data)
        client.transport.writeSequence([b"b", b"ye"])
        received = await self._result(client.ended, "the connection ends")
        self.assertTrue(received == data + b"bye", "the data of a stream has changed")

    # ---- tests ----

    def test_interfaces(self) -> None:
        """The name is one word. Making a network opens nothing, since that is also done to validate."""
        provider = self.make_provider()
        verifyObject(ITransportProvider, provider)
        self.assertRegex(provider.name, r"\A[^\s=]+\Z")
        below = _Unused(self._hosts[0][0])
        for link, traffic in self._uses():
            network = provider.network(dict(self.options), below, self._context(0, link, traffic))
            verifyObject(INetwork, network)
            self.assertLess(abs(network.clock.seconds() - below.clock.seconds()), PATIENCE_SECONDS, "another clock")
        self.assertEqual((below.opened, self.clock.getDelayedCalls()), ([], []))

    def test_badOptions(self) -> None:
        """An unknown option is refused, and so are those of C{bad_options}."""
        context = self._context(0, *self._uses()[0])
        for options in [{**self.options, "no_such_option": "1"}, *self.bad_options]:
            self.assertRaises(ValueError, self.make_provider().network, dict(options), self._hosts[0][0], context)

    async def test_streams(self) -> None:
        """A connection carries data unchanged in both directions, and ends after the last byte."""
        for use in self._uses():
            await self._echo(*await self._open_link(*use), payload(300_000))

    async def test_closedPort(self) -> None:
        """A connection to a closed port fails, or ends without data."""
        for use in self._uses():
            caller, callee = await self._open_link(*use)
            ended = self._connect(caller, callee.host, next(self._ports)).addCallback(lambda client: client.ended)
            self.assertEqual(await self._result(ended.addErrback(lambda _: b""), "the connection fails"), b"")

    async def test_portInUse(self) -> None:
        """A port that is in use is refused with C{CannotListenError}."""
        for use in self._uses():
            _, end = await self._open_link(*use)
            second = end.network.listen(f"tcp:{end.port}:interface={end.host}", _ECHO)
            await self._result(self.assertFailure(second, CannotListenError), "listen fails")

    async def test_resolve(self) -> None:
        """An address resolves to itself."""
        for use in self._uses():
            for end in await self._open_link(*use):
                self.assertEqual(await self._result(end.network.resolve(end.host), "resolve"), end.host)
                self.assertEqual(await self._result(end.network.resolve_all(end.host), "resolve_all"), [end.host])

    async def _exchange_packets(self, first: _End, second: _End) -> None:
        packets = [b"\0", b"second", payload(_PACKET_BYTES)]
        for sender, receiver in ((first, second), (second, first)):
            received = receiver.packets.received
            received.clear()
            for packet in packets:
                sender.packets.transport.write(packet, receiver.address)
            await self._until(lambda got=received: len(got) >= len(packets), "packets arrive", 0.5)  # type: ignore[misc]
            self.assertEqual(sorted(received), sorted((packet, sender.address) for packet in packets))

    async def test_datagrams(self) -> None:
        """Packets arrive whole, within the timeout of a probe, and with the address at which their sender listens."""
        for link, traffic in self._uses():
            if traffic == "gossip":
                await self._exchange_packets(*await self._open_link(link, traffic))

    async def test_unreachablePeer(self) -> None:
        """A packet to a member that is down raises no error, and delays no other."""
        for link, traffic in self._uses():
            if traffic == "gossip":
                first, second = await self._open_link(link, traffic)
                first.packets.transport.write(b"lost", (second.host, next(self._ports)))
                if self.reactor is None:
                    first.packets.transport.write(b"lost", ("10.0.0.99", second.port))
                await self._exchange_packets(first, second)

    async def test_stop(self) -> None:
        """When its ports stop listening, a network holds no connection and no timer. The ports can be used again."""
        for use in self._uses():
            caller, callee = await self._open_link(*use)
            for is_again in (False, True):
                if is_again:
                    await self._listen(callee)
                    if caller.has_datagrams:
                        await self._listen(caller)
                await self._echo(caller, callee, b"data")
                if caller.has_datagrams:
                    await self._exchange_packets(caller, callee)
                await self._close(caller)
                await self._close(callee)
                self.assert_released()

    async def test_cluster(self) -> None:
        """Whole agents start with the transport. Writes pass from a client agent to both datacenters."""
        provider = self.make_provider()
        choice = " ".join([provider.name, *(f"{key}={json.dumps(value)}" for key, value in self.options.items())])
        agents, ports = [], []
        for number, datacenter in enumerate(("dc1", "dc2", "dc1")):
            host, is_server = LOOPBACK if self.reactor else f"10.0.0.{number + 1}", number < 2
            ports.append({name: next(self._ports) for name in ("http", "server", "serf_lan", "serf_wan")})
            first = LOOPBACK if self.reactor else "10.0.0.1"
            keys = _server_settings(self._directory, f"agent{number}", datacenter) | {
                "server": is_server,
                "bootstrap": is_server,
                "primary_datacenter": "dc1",
                "bind_addr": host,
                "client_addr": host,
                "data_dir": str(self._directory / f"agent{number}"),
                "ports": ports[-1] | dict.fromkeys(("dns", "grpc", "grpc_tls"), -1),
                "retry_join": [] if is_server else [f"{first}:{ports[0]['serf_lan']}"],
                "retry_join_wan": [f"{first}:{ports[0]['serf_wan']}"] if number == 1 else [],
                "leave_on_terminate": False,
                "transports": {link: choice for link in self.links if is_server or link != "wan"},
            }
            agents.append(self._start_agent(keys, provider))
        network = DirectNetwork(self.reactor) if self.reactor else self.wire.host("user", "10.0.0.4")
        deadline = network.clock.seconds() + PATIENCE_SECONDS / 2
        for datacenter in ("dc1", "dc2"):
            outcome: Any = None
            while getattr(outcome, "status", 0) != 200:
                self.assertLess(network.clock.seconds(), deadline, f"no write reaches {datacenter}: {outcome}")
                await self._sleep(0.1)
                for raise_failure in agents:
                    raise_failure()
                writing = request(network, f"tcp:{host}:{ports[-1]['http']}", "PUT", f"/v1/kv/a?dc={datacenter}", b"")
                outcome = await self._result_or_failure(writing, "a write")

    def _start_agent(self, keys: dict[str, Any], provider: ITransportProvider) -> Callable[[], object]:
        """Start an agent until the end of the test. Return a function that raises the error with which it has ended."""
        if self.reactor is not None:
            service, failures = make_agent(keys, plugins=[provider], reactor=self.reactor), list[Failure]()
            service.startService()
            service.when_stopped().addErrback(failures.append)
            self.addCleanup(service.stopService)
            return lambda: failures and failures[0].raiseException()
        cluster = MemoryCluster(0, plugins=[provider])
        cluster.clock, cluster.wire = self.clock, self.wire
        agent = MemoryAgent(cluster, keys["node_name"], keys["bind_addr"], str(UUID(int=keys["ports"]["http"])), keys)
        agent.start()
        self.addCleanup(lambda: cluster.result(agent.stop()))
        return lambda: agent.failure and agent.failure.raiseException()
