"""A network whose outgoing connections are tunnels through a proxy."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network
from typing import NoReturn

from twisted.internet.defer import Deferred, fail, maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IListeningPort, IProtocol, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import error_text
from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import parse_description
from txconsul.language.ip_addresses import parse_ip
from txconsul.net.dialing import DialTarget
from txconsul.net.host_names import CONNECT_SECONDS
from txconsul.net.http_client.proxy_handshake import TunnelProxy
from txconsul.net.http_client.tunnels import ProxyError, open_tunnel
from txconsul.system.throttled_log import ThrottledLog
from txconsul.transports.context import TransportContext
from txconsul.transports.framing.link import LAN_CONNECT_SECONDS, WAN_CONNECT_SECONDS
from txconsul.transports.providers import refuse_unknown_options
from txconsul.transports.proxy.options import OPTIONS, parse_direct_networks, read_proxy
from txconsul.transports.tls.network import GossipOverTLS

#: The options of the transport C{tls} that apply here too. Those that allow plaintext do not.
_GOSSIP_OPTIONS = ("max_connections",)
_NEEDS_TLS = "calls through a proxy need TLS: set tls.internal_rpc.verify_outgoing"


def make_network(options: Mapping[str, str], below: INetwork, context: TransportContext) -> INetwork:
    """See L{ITransportProvider.network<txconsul.interfaces.ITransportProvider.network>}."""
    if context.link == "clients":
        raise ValueError("it is for outgoing connections, so for lan, rpc and wan; clients has only listeners")
    has_gossip = context.link != "rpc"
    refuse_unknown_options(options, (*OPTIONS, *_GOSSIP_OPTIONS) if has_gossip else OPTIONS)
    proxy, direct = read_proxy(options), parse_direct_networks(options)
    if context.traffic == "gossip":
        # A silent proxy must time out before the connection around its tunnel does, or no error would name it.
        seconds = (WAN_CONNECT_SECONDS if context.link == "wan" else LAN_CONNECT_SECONDS) - 1
        tunnels = ProxiedNetwork(below, proxy, direct, has_tls=lambda: True, connect_seconds=seconds)
        return GossipOverTLS(tunnels, context, options)

    def has_tls() -> bool:
        return context.tls.outgoing(context.datacenter) is not None

    if not has_tls():
        raise ValueError(_NEEDS_TLS)
    return ProxiedNetwork(below, proxy, direct, has_tls=has_tls)


@implementer(INetwork)
class ProxiedNetwork:
    """Connects through a proxy, and never without it after a failure. It listens and resolves names as C{below}."""

    def __init__(
        self,
        below: INetwork,
        proxy: TunnelProxy,
        direct: Sequence[IPv4Network | IPv6Network] = (),
        *,
        has_tls: Callable[[], bool],
        connect_seconds: float = CONNECT_SECONDS,
    ) -> None:
        """
        @param direct: addresses in these networks are reached without the proxy.
        @param connect_seconds: the time for opening a tunnel, unless the endpoint string has a C{timeout}.
        @param has_tls: whether the caller adds TLS. It is called for each connection, since a reload can turn TLS off.
        """
        self.clock = below.clock
        self._below = below
        self._proxy = proxy
        self._direct = direct
        self._connect_seconds = connect_seconds
        self._has_tls = has_tls
        self._warnings = ThrottledLog(self.clock, "txconsul.transports")

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """
        See L{INetwork}: only C{tcp:}. C{timeout} includes the proxy's response. C{bindAddress} has no effect on a
        tunnel, whose other end sees the address of the proxy.
        """
        return maybeDeferred(self._connect, description, factory)

    def _connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        kind, positional, named = parse_description(description)
        arguments = dict(zip(("host", "port"), positional, strict=False)) | named
        if kind != "tcp" or not {"host", "port"} <= arguments.keys():
            raise ValueError(f"cannot connect through a proxy to {description}")
        target = DialTarget(arguments["host"], int(arguments["port"]))
        opening: Deferred[IProtocol]
        if not self._has_tls():
            opening = fail(ProxyError(self._proxy, _NEEDS_TLS))
        elif self._is_direct(target.host):
            opening = self._below.connect(description, factory)
        else:
            opening = open_tunnel(self._below, self._proxy, target.host, target.port, factory)
            opening.addTimeout(float(arguments.get("timeout", self._connect_seconds)), self.clock, self._raise_timeout)
        return opening.addErrback(self._log_proxy_error, target)

    def _is_direct(self, host: str) -> bool:
        address = parse_ip(host)
        return address is not None and any(address in network for network in self._direct)

    def _raise_timeout(self, result: object, seconds: float) -> NoReturn:
        raise ProxyError(self._proxy, f"no tunnel within {seconds:g} s")

    def _log_proxy_error(self, reason: Failure, target: DialTarget) -> Failure:
        """Gossip treats a failed connection as a lost packet, so nothing else would name the cause."""
        if isinstance(reason.value, ProxyError):
            self._warnings.warn(
                reason.value.problem, "dial {target}: {error}", target=str(target), error=error_text(reason.value)
            )
        return reason

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """See L{INetwork}."""
        listening: Deferred[IListeningPort] = self._below.listen(description, factory)
        return listening

    def resolve(self, name: str) -> Deferred[str]:
        """See L{INetwork}."""
        address: Deferred[str] = self._below.resolve(name)
        return address

    def resolve_all(self, name: str) -> Deferred[list[str]]:
        """See L{INetwork}."""
        addresses: Deferred[list[str]] = self._below.resolve_all(name)
        return addresses

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        """See L{INetwork}. This always fails, since datagrams would not pass the proxy."""
        return fail(CannotListenError("", description, OSError("a proxy carries no datagrams")))
