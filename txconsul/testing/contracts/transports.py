"""Tests that every provider of ITransportProvider must pass."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple
from unittest import SkipTest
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
from txconsul.interfaces import INetwork, ISinglePortNetwork, ITransportProvider
from txconsul.metrics.metrics import Metrics
from txconsul.net.dialing import DialTarget, factory_for
from txconsul.net.direct import DirectNetwork
from txconsul.net.http_client.client import request
from txconsul.providers.network_services import NetworkServices
from txconsul.providers.plugin_calls import PluginCaller
from txconsul.rpc.dialer import DIAL_TIMEOUT
from txconsul.system.reactor_types import IReactor
from txconsul.testing.contracts.hosts import PATIENCE_SECONDS
from txconsul.testing.contracts.streams import Collector, Connect, Echo, StreamContract, payload
from txconsul.testing.free_ports import LOOPBACK, FreePorts
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster
from txconsul.transports.context import Link, Traffic, TransportContext
from txconsul.transports.endpoints import EndpointTransport

_Use = tuple[Link, Traffic]
_TRAFFIC: Mapping[Link, Sequence[Traffic]] = {
    "lan": ["gossip"],
    "rpc": ["calls"],
    "wan": ["gossip", "calls"],
    "clients": ["requests"],
}
#: The default size of gossip's largest packet.
_PACKET_BYTES = 1400
#: The host from which whole agents get requests.
_USER = "user"
_USUAL_PORTS = {"http": 8500, "server": 8300, "serf_lan": 8301, "serf_wan": 8302}
_ECHO: Factory[Any] = Factory.forProtocol(Echo)
_TWO_WAYS = (
    "A transport that changes the bytes on wan has two ways: its network for WAN gossip provides ISinglePortNetwork, or"
    " it is set on the link rpc as well (add rpc to links)"
)
_NO_CERTIFICATE = (
    "calls must work for an agent without a certificate, since invitations, auto_encrypt and auto_config fetch it with"
    " a call. If the transport is only for certificates from files, set needs_certificate_files = True in this test"
)
_SAME_BYTES = "with changes_bytes = False, a transport must talk to direct. If it cannot, set changes_bytes = True"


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
    verify_settings = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)
    return {
        "server": True,
        "node_name": node_name,
        "datacenter": datacenter,
        "bind_addr": LOOPBACK,
        "data_dir": str(directory),
        "tls": {"internal_rpc": {"ca_file": ca, "cert_file": certificate, "key_file": key, **verify_settings}},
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


def invited_context(directory: Path, context: TransportContext) -> TransportContext:
    """Return a context as it is before the agent has redeemed its invitation. Only on C{wan} it is a server's."""
    keys = {"server": True, "node_name": context.node_name, "bind_addr": LOOPBACK, "data_dir": str(directory)}
    tls = InternalTLS(load(agent_flags(["-secure"]), defaults=keys))
    return replace(context, tls=tls, is_server=context.link == "wan")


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


class _WholeAgent(NamedTuple):
    """A running agent. @ivar raise_failure: raises the error with which it has ended, if it has."""

    name: str
    host: str
    ports: Mapping[str, int]
    raise_failure: Callable[[], object]

    def address_of(self, port: str) -> str:
        return f"{self.host}:{self.ports[port]}"


class TransportContract(StreamContract):
    """
    Tests of an L{ITransportProvider<txconsul.interfaces.ITransportProvider>}. Mix this into a trial C{TestCase}.

    Two servers with certificates talk over each link, on a simulated network. Add other hosts that the transport needs,
    such as a proxy, to C{self.wire} in C{setUp}. As in an agent, calls of the link C{wan} arrive at the gossip port
    of an C{ISinglePortNetwork}, and otherwise on the link C{rpc}. Clients connect from the default network.

    @ivar options: valid options.
    @ivar bad_options: options that must be refused.
    @ivar links: those on which the transport is set, all at once. Without C{wan}, there is one datacenter. The
        default is all links, but without C{clients} for an C{EndpointTransport} that changes the bytes.
    @ivar needs_certificate_files: set it if the transport is only for agents whose certificates are from files.
    @ivar reactor: set it to the global reactor if the transport opens sockets itself. The tests then run on loopback.
    """

    options: Mapping[str, str] = {}
    bad_options: Sequence[Mapping[str, str]] = ()
    links: Sequence[Link] = ("lan", "rpc", "wan", "clients")
    needs_certificate_files = False
    reactor: IReactor | None = None
    timeout = PATIENCE_SECONDS
    _plugin_hosts = ("node1", "node2")

    def make_provider(self) -> ITransportProvider:
        """The plugin."""
        raise NotImplementedError

    # ---- the two ends ----

    @cached_property
    def _links(self) -> Sequence[Link]:
        provider = self.make_provider() if self.links is TransportContract.links else None
        is_framed = isinstance(provider, EndpointTransport) and provider.changes_bytes
        return ("lan", "rpc", "wan") if is_framed else self.links

    @property
    def _real_clock(self) -> IReactorTime | None:
        return self.reactor

    def _ways_to_connect(self, *, with_flow_control: bool) -> list[Connect]:
        async def connect(use: _Use, factory: Factory) -> Collector:
            caller, callee = await self._open_link(*use, factory)
            return await self._connect(caller, callee)

        return [partial(connect, use) for use in self._uses() if not with_flow_control or use[1] != "gossip"]

    @cached_property
    def _hosts(self) -> list[tuple[INetwork, str]]:
        if self.reactor is not None:
            return [(DirectNetwork(self.reactor), LOOPBACK)] * 2
        hosts = zip(self._plugin_hosts, ("10.0.0.1", "10.0.0.2"), strict=True)
        return [(self.wire.host(name, address, clock=self._plugin_clock), address) for name, address in hosts]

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

    @cached_property
    def _failed_stops(self) -> list[Failure]:
        return []

    @cached_property
    def _services(self) -> NetworkServices:
        self.addCleanup(lambda: Deferred.fromCoroutine(self._stop_services()))
        return NetworkServices(self._real_clock or self.clock, self._failed_stops.append)

    async def _stop_services(self) -> None:
        await self._call(self._services, "stop")
        if self._failed_stops:
            self._failed_stops.pop().raiseException()

    def _context(
        self, side: int, link: Link, traffic: Traffic, port: int = 8301, datacenter: str = "dc1"
    ) -> TransportContext:
        if (side, datacenter) not in self._contexts:
            self._contexts[side, datacenter] = server_context(
                self._directory, f"node{side + 1}", datacenter, link, traffic
            )
        context = replace(self._contexts[side, datacenter], link=link, traffic=traffic, metrics=Metrics())
        return replace(context, advertised=(self._hosts[side][1], port)) if traffic == "gossip" else context

    def _uses(self) -> list[_Use]:
        return [(link, traffic) for link in self._links for traffic in _TRAFFIC[link]]

    def _receiver_of_wan_calls(self) -> _Use | None:
        """Return the network at which the calls of another datacenter arrive; None for the default one."""
        gossip = self.make_provider().network(dict(self.options), self._hosts[0][0], self._context(0, "wan", "gossip"))
        if ISinglePortNetwork.providedBy(gossip):
            return "wan", "gossip"
        return ("rpc", "calls") if "rpc" in self._links else None

    async def _check_wan_calls(self) -> None:
        """Fail with advice if calls arrive on the default network, and cannot be understood there."""
        if self._receiver_of_wan_calls() is not None:
            return
        client, server, data = Collector(), Collector(), payload(100)
        caller, callee = await self._new_end(0, ("wan", "calls"), "dc1"), await self._new_end(1, None, "dc2")
        await self._listen(callee, factory_for(lambda: server))
        connecting, failures = self._dial(caller, *callee.address, client), list[Failure]()
        connecting.addCallback(lambda _: client.transport.write(data)).addErrback(failures.append)
        what = f"calls must arrive unchanged at a server port without the transport. {_TWO_WAYS}"
        try:
            await self._until(lambda: failures or server.data == data or not data.startswith(server.data), what)
            self.assertTrue(server.data == data, "; ".join([what, *map(Failure.getErrorMessage, failures)]))
        finally:
            connecting.cancel()
            await self._end(client, server)
            await self._close(callee)

    async def _new_end(self, side: int, use: _Use | None, datacenter: str) -> _End:
        """Make and start one side of a link. @param use: None for the default network."""
        (network, host), port = self._hosts[side], next(self._ports)
        if use is not None:
            context = self._context(side, *use, port, datacenter)
            network = self.make_provider().network(dict(self.options), network, context)
            self._services.add(network, network, PluginCaller("the network's service", network, (Exception,)))
            await self._call(self._services, "start", network)
        end = _End(network, host, port, use is not None and use[1] == "gossip", _Packets(), [])
        self.addCleanup(lambda: Deferred.fromCoroutine(self._close(end)))
        return end

    async def _open_link(self, link: Link, traffic: Traffic, factory: Factory = _ECHO) -> tuple[_End, _End]:
        """Return the side that connects, and the side that accepts."""
        receiver: _Use | None = (link, traffic)
        if receiver == ("wan", "calls"):
            await self._check_wan_calls()
            receiver = self._receiver_of_wan_calls()
        caller = await self._new_end(0, None if link == "clients" else (link, traffic), "dc1")
        callee = await self._new_end(1, receiver, "dc2" if link == "wan" else "dc1")
        if caller.has_datagrams:
            await self._listen(caller, factory)
        await self._listen(callee, factory)
        return caller, callee

    async def _listen(self, end: _End, factory: Factory[Any] = _ECHO) -> None:
        where = f"{end.port}:interface={end.host}"
        end.ports.append(await self._call(end.network, "listen", f"tcp:{where}", factory))
        if end.has_datagrams:
            end.ports.append(await self._call(end.network, "datagrams", f"udp:{where}", end.packets))

    async def _close(self, end: _End) -> None:
        while end.ports:
            await self._call(end.ports.pop(0), "stopListening")

    async def _call(self, target: object, method: str, *arguments: object) -> Any:
        """Call a method that returns a Deferred, a coroutine or a plain value, and return its result."""
        return await self._result(maybeDeferred(getattr(target, method), *arguments), method)

    def _dial(self, end: _End, host: str, port: int, client: Collector) -> Deferred[object]:
        """Start to connect, with the description that agents use for gossip or for calls."""
        call_options = "" if end.has_datagrams else f":timeout={DIAL_TIMEOUT:g}:bindAddress={end.host}"
        description = DialTarget(host, port).description() + call_options
        return maybeDeferred(end.network.connect, description, factory_for(lambda: client))

    async def _connect(self, caller: _End, callee: _End) -> Collector:
        client = Collector()
        await self._result(self._dial(caller, *callee.address, client), "connect")
        self.assertTrue(client.connected, "connect has fired before its protocol was connected")
        return client

    async def _echo(self, caller: _End, callee: _End, data: bytes) -> None:
        client = await self._connect(caller, callee)
        client.transport.write(data)
        client.transport.writeSequence([b"b", b"ye"])
        received = await self._result(client.ended, "the connection ends")
        self.assertTrue(received == data + b"bye", "the data of a stream has changed")

    # ---- tests ----

    def test_interfaces(self) -> None:
        """The name is one word. Making a network opens nothing, since that is also done to validate."""
        provider, timers = self.make_provider(), self.clock.getDelayedCalls()
        verifyObject(ITransportProvider, provider)
        self.assertRegex(provider.name, r"\A[^\s=]+\Z")
        below = _Unused(self._hosts[0][0])
        for link, traffic in self._uses():
            network = provider.network(dict(self.options), below, self._context(0, link, traffic))
            verifyObject(INetwork, network, tentative=True)
            self.assertLess(abs(network.clock.seconds() - below.clock.seconds()), PATIENCE_SECONDS, "another clock")
        self.assertEqual((below.opened, self.clock.getDelayedCalls()), ([], timers))

    def test_badOptions(self) -> None:
        """An unknown option is refused, and so are those of C{bad_options}."""
        context = self._context(0, *self._uses()[0])
        for options in [{**self.options, "no_such_option": "1"}, *self.bad_options]:
            self.assertRaises(ValueError, self.make_provider().network, dict(options), self._hosts[0][0], context)

    async def test_streams(self) -> None:
        """A connection carries data unchanged in both directions, and ends after the last byte."""
        for use in self._uses():
            await self._echo(*await self._open_link(*use), payload(300_000))

    async def test_callerWithoutCertificate(self) -> None:
        """An invited agent can make calls, although it has no certificate and no CA yet."""
        for link, traffic in self._uses():
            if traffic == "calls" and not self.needs_certificate_files:
                _, callee = await self._open_link(link, traffic)
                context = self._context(0, link, traffic)
                self._contexts[0, "dc1"] = invited_context(self._directory, context)
                try:
                    await self._echo(await self._new_end(0, (link, traffic), "dc1"), callee, b"data")
                except Exception as error:
                    self.fail(f"{link}: {_NO_CERTIFICATE}: {error!r}")
                self._contexts[0, "dc1"] = context

    async def test_unchangedBytes(self) -> None:
        """A transport with C{changes_bytes = False} connects to the default network, and accepts its connections."""
        if getattr(self.make_provider(), "changes_bytes", True):
            return
        for use in self._uses():
            try:
                if use[0] != "clients":
                    await self._compare_bytes(use, None)
                if use != ("wan", "calls"):
                    await self._compare_bytes(None, use)
            except Exception as error:
                self.fail(f"{use[0]}: {_SAME_BYTES}: {error!r}")

    async def _compare_bytes(self, calling: _Use | None, accepting: _Use | None) -> None:
        """Check each direction of a connection by itself, since an echo would undo an encoding."""
        caller, callee = await self._new_end(0, calling, "dc1"), await self._new_end(1, accepting, "dc1")
        client, server, data = Collector(), Collector(), payload(300_000)
        self.addCleanup(lambda: Deferred.fromCoroutine(self._end(client, server)))
        await self._listen(callee, factory_for(lambda: server))
        protocol = await self._result(self._dial(caller, *callee.address, client), "connect")
        self.assertIs(protocol, client, "connect must return the protocol of the given factory")
        for sender, receiver in ((client, server), (server, client)):
            sender.transport.write(data)
            sender.transport.writeSequence([b"e", b"nd"])
            await self._expect(receiver, data + b"end", "the bytes must arrive unchanged")
        wrapped, plain = (client, server) if calling else (server, client)
        wrapped.transport.loseConnection()
        received = await self._result(plain.ended, "the connection ends")
        self.assertTrue(received == data + b"end", "loseConnection must add no bytes")

    async def test_closedPort(self) -> None:
        """A connection to a closed port fails, or ends without data."""
        for use in self._uses():
            caller, callee = await self._open_link(*use)
            client = Collector()
            connecting = self._dial(caller, callee.host, next(self._ports), client)
            if not isinstance(await self._result_or_failure(connecting, "connect fails"), Failure):
                self.assertEqual(await self._result(client.ended, "the connection ends"), b"")

    async def test_portInUse(self) -> None:
        """A port that is in use is refused with C{CannotListenError} or an C{OSError}."""
        for use in self._uses():
            _, end = await self._open_link(*use)
            second = maybeDeferred(end.network.listen, f"tcp:{end.port}:interface={end.host}", _ECHO)
            await self._result(self.assertFailure(second, CannotListenError, OSError), "listen fails")

    async def test_resolve(self) -> None:
        """An address resolves to itself."""
        for use in self._uses():
            for end in await self._open_link(*use):
                self.assertEqual(await self._call(end.network, "resolve", end.host), end.host)
                self.assertEqual(await self._call(end.network, "resolve_all", end.host), [end.host])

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

    async def test_forgottenConnections(self) -> None:
        """After a firewall has forgotten all connections, new ones and packets work, while an old one is still open."""
        if self.reactor is not None:
            raise SkipTest("only the simulated network has a firewall")
        for use in self._uses():
            caller, callee = await self._open_link(*use)
            directions = [(caller, callee), (callee, caller)] if caller.has_datagrams else [(caller, callee)]
            old_clients = [await self._connect(*ends) for ends in directions]
            for client in old_clients:
                client.transport.write(b"hello")
            if caller.has_datagrams:
                await self._exchange_packets(caller, callee)
            await self._sleep(1.0)
            self.wire.forget(self._plugin_hosts, self.wire.hosts)
            for client in old_clients:
                client.transport.write(b"lost")
            deadline = self.clock.seconds() + PATIENCE_SECONDS
            while directions := [ends for ends in directions if not await self._reaches(*ends)]:
                if self.clock.seconds() > deadline:
                    self.fail(f"{' '.join(use)}: a connection that a firewall has forgotten is not replaced")
            await self._end(*old_clients)

    async def _reaches(self, caller: _End, callee: _End) -> bool:
        """Return whether a new connection and packets work in time. Then cancel or abort it, as an agent does."""
        client = Collector()
        connecting = self._dial(caller, *callee.address, client)
        connecting.addCallbacks(lambda _: client.transport.write(b"hello"), lambda _: None)
        callee.packets.received.clear()
        for _ in range(int(DIAL_TIMEOUT)):
            if caller.has_datagrams:
                caller.packets.transport.write(b"probe", callee.address)
            await self._sleep(1.0)
        connecting.cancel()
        await self._end(client)
        return client.data == b"hello" and (bool(callee.packets.received) or not caller.has_datagrams)

    async def test_stop(self) -> None:
        """After its ports and its service stop, a network holds no connection and no timer. The ports are free."""
        for use in self._uses():
            caller, callee = await self._open_link(*use)
            await self._echo(caller, callee, b"data")
            if caller.has_datagrams:
                await self._exchange_packets(caller, callee)
            await self._close(caller)
            await self._close(callee)
            await self._stop_services()
            self.assert_released()
            await self._listen(callee._replace(network=self._hosts[1][0]))
            await self._close(callee)

    async def test_cluster(self) -> None:
        """Whole agents start with the transport. Writes pass from a client agent to each datacenter."""
        agents = [self._start_server("dc1")]
        if "wan" in self._links:
            agents.append(self._start_server("dc2", retry_join_wan=[agents[0].address_of("serf_wan")]))
        client = self._start_member("dc1", server=False, retry_join=[agents[0].address_of("serf_lan")])
        await self._write(client, "dc1")
        if "wan" in self._links:
            await self._write(client, "dc2", "" if "rpc" in self._links else f". {_TWO_WAYS}")

    async def test_closedSite(self) -> None:
        """Writes pass in both directions between a datacenter and one that has C{dial_out} and lets nothing in."""
        if "wan" not in self._links:
            raise SkipTest("the transport is not for the link wan")
        office = self._start_server("dc1")
        shop = self._start_server("dc2", dial_out=True, retry_join_wan=[office.address_of("serf_wan")])
        if self.reactor is None:  # only the simulated network has a firewall
            self.wire.allowed_sources[shop.name] = {shop.name, _USER}
        hint = ". With dial_out, only the servers of dc2 can open connections"
        await self._write(shop, "dc1", hint)
        await self._write(office, "dc2", hint)

    # ---- whole agents ----

    @cached_property
    def _agents(self) -> list[_WholeAgent]:
        return []

    @cached_property
    def _user(self) -> INetwork:
        return DirectNetwork(self.reactor) if self.reactor else self.wire.host(_USER, "10.0.0.4")

    def _start_server(self, datacenter: str, **more: object) -> _WholeAgent:
        return self._start_member(datacenter, server=True, bootstrap=True, **more)

    def _start_member(self, datacenter: str, *, server: bool, **more: object) -> _WholeAgent:
        """Start an agent with the transport on all its links. @param more: further settings."""
        provider, name = self.make_provider(), f"agent{len(self._agents)}"
        choice = " ".join([provider.name, *(f"{key}={json.dumps(value)}" for key, value in self.options.items())])
        host = LOOPBACK if self.reactor else f"10.0.0.{len(self._agents) + 1}"
        ports = {key: next(self._ports) if self.reactor else usual for key, usual in _USUAL_PORTS.items()}
        settings = _server_settings(self._directory, name, datacenter) | {
            "server": server,
            "primary_datacenter": "dc1",
            "bind_addr": host,
            "client_addr": host,
            "data_dir": str(self._directory / name),
            "ports": ports | dict.fromkeys(("dns", "grpc", "grpc_tls"), -1),
            "leave_on_terminate": False,
            "transports": {link: choice for link in self._links if server or link != "wan"},
        }
        self._agents.append(_WholeAgent(name, host, ports, self._start_agent(settings | more, provider)))
        return self._agents[-1]

    async def _write(self, agent: _WholeAgent, datacenter: str, hint: str = "") -> None:
        """Repeat a write through an agent until it succeeds, or fail."""
        clock, address = self._user.clock, f"tcp:{agent.address_of('http')}"
        deadline = clock.seconds() + PATIENCE_SECONDS / 2
        outcome: Any = None
        while getattr(outcome, "status", 0) != 200:
            self.assertLess(clock.seconds(), deadline, f"no write reaches {datacenter}: {outcome}{hint}")
            await self._sleep(0.1)
            for one in self._agents:
                one.raise_failure()
            writing = request(self._user, address, "PUT", f"/v1/kv/a?dc={datacenter}", b"")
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
        agent = MemoryAgent(cluster, keys["node_name"], keys["bind_addr"], str(UUID(int=len(self._agents) + 1)), keys)
        agent.start()
        self.addCleanup(lambda: cluster.result(agent.stop()))
        return lambda: agent.failure and agent.failure.raiseException()
