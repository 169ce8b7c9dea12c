"""Twisted's HTTP agent on an C{INetwork}."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any

from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.web.client import URI, Agent, BrowserLikePolicyForHTTPS, HTTPConnectionPool
from twisted.web.error import SchemeNotSupported
from twisted.web.iweb import IAgent, IAgentEndpointFactory, IPolicyForHTTPS
from zope.interface import implementer

from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import escape_argument
from txconsul.net.endpoints.streams import NetworkClientEndpoint

#: The TLS settings for a host and a port. They are kept, since loading the system's CAs is slow.
_default_tls = lru_cache(16)(BrowserLikePolicyForHTTPS().creatorForNetloc)


@implementer(IAgentEndpointFactory)
class _WebEndpoints:
    def __init__(self, network: INetwork, policy: IPolicyForHTTPS | None) -> None:
        self._network = network
        self._tls: Callable[..., Any] = _default_tls if policy is None else policy.creatorForNetloc

    def endpointForURI(self, uri: URI) -> NetworkClientEndpoint:
        host = uri.host.strip(b"[]")
        description = f"tcp:host={escape_argument(host.decode('ascii'))}:port={uri.port}"
        endpoint = NetworkClientEndpoint(self._network, description)
        if uri.scheme == b"http":
            return endpoint
        if uri.scheme != b"https":
            raise SchemeNotSupported(f"the scheme must be http or https, not {uri.scheme!r}")
        tls = self._tls(host, uri.port)
        return endpoint.wrapped(partial(TLSMemoryBIOFactory, tls, True, clock=self._network.clock))


def http_agent(
    network: INetwork, policy: IPolicyForHTTPS | None = None, pool: HTTPConnectionPool | None = None
) -> IAgent:
    """
    Return Twisted's C{Agent} for HTTP and HTTPS on a network. This opens nothing.

    @param policy: verifies servers; by default their names, with the system's CAs. For other CAs, pass
        C{BrowserLikePolicyForHTTPS(trustRoot)}.
    @param pool: keeps connections open, until its owner closes them. Without it, each request has its own.
    """
    agent: IAgent = Agent.usingEndpointFactory(network.clock, _WebEndpoints(network, policy), pool)
    return agent
