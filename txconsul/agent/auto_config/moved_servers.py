"""
Find the servers by C{auto_config.server_addresses} when the stored addresses no longer work. The same request
brings the present gossip key.

Departure: Consul uses that setting only until it has stored a response, so its agents never find servers that have all
moved, or have changed their key.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.joining.server_search import AddressSource, HostPort
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.errors import TxconsulError
from txconsul.gossip.addresses import parse
from txconsul.language.host_port import join_address

#: The least seconds between two requests. The first one waits as long, since it is seldom needed.
REQUEST_SECONDS = 5.0
#: The same after a response. Consul's servers make a token for each.
RESPONDED_SECONDS = 600.0


class MovedServers:
    """@ivar sources: for the search for servers."""

    def __init__(
        self,
        configuration: AgentConfiguration,
        configured: list[AddressSource],
        ask: Callable[[str], Awaitable[list[str]]],
        clock: IReactorTime,
    ) -> None:
        """
        @param configured: return the RPC addresses of the configured servers.
        @param ask: asks the server at an RPC address for the gossip addresses of all servers.
        """
        self._own_port = configuration.serf_lan_bind.port
        self._stored = configuration.retry_join
        self._ask = ask
        self._clock = clock
        self._found: dict[AddressSource, Sequence[HostPort]] = {}
        self._received: list[HostPort] = []
        self.sources: list[AddressSource] = [partial(self._at_usual_ports, source) for source in configured]
        self.sources.append(self._by_request)
        self._request_at = clock.seconds() + REQUEST_SECONDS

    async def _at_usual_ports(self, source: AddressSource) -> list[HostPort]:
        """Return the configured hosts with the ports of the stored addresses. This needs no valid intro token."""
        found = self._found[source] = await source() or self._found.get(source, ())
        ports = {self._own_port}
        for entry in self._stored:
            with suppress(TxconsulError):
                ports.add(parse(entry, self._own_port).port)
        return [(host, port) for host, _ in found for port in sorted(ports)]

    async def _by_request(self) -> list[HostPort]:
        """Return the addresses that a configured server has named."""
        if self._clock.seconds() >= self._request_at:
            for address in [join_address(*one) for found in self._found.values() for one in found]:
                with suppress(TxconsulError):
                    parsed = [parse(entry, self._own_port) for entry in await self._ask(address)]
                    self._received = [(one.host, one.port) for one in parsed]
                    self._request_at = self._clock.seconds() + RESPONDED_SECONDS
                    break
            else:
                self._request_at = self._clock.seconds() + REQUEST_SECONDS
        return self._received
