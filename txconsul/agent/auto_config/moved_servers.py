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
    """Provides the addresses for the search for servers."""

    def __init__(
        self,
        current: Callable[[], AgentConfiguration],
        source_of: Callable[[str], AddressSource],
        ask: Callable[[str], Awaitable[list[str]]],
        clock: IReactorTime,
    ) -> None:
        """
        @param current: returns the configuration after reloads.
        @param source_of: makes the source of the RPC addresses for an entry of C{server_addresses}.
        @param ask: asks the server at an RPC address for the gossip addresses of all servers.
        """
        self._current = current
        self._source_of = source_of
        self._own_port = current().serf_lan_bind.port
        self._stored = current().retry_join
        self._ask = ask
        self._clock = clock
        self._found: dict[str, Sequence[HostPort]] = {}
        self._received: list[HostPort] = []
        self._entries: tuple[str, ...] = ()
        self._sources: list[AddressSource] = []
        self._request_at = clock.seconds() + REQUEST_SECONDS

    def sources(self) -> list[AddressSource]:
        """Return the sources for the present C{server_addresses}."""
        if (entries := self._current().auto_config.server_addresses) != self._entries:
            self._entries, self._found, self._received = entries, {}, []
            self._sources = [partial(self._at_usual_ports, entry, self._source_of(entry)) for entry in entries]
            self._request_at = min(self._request_at, self._clock.seconds() + REQUEST_SECONDS)
        return [*self._sources, self._by_request]

    async def _at_usual_ports(self, entry: str, source: AddressSource) -> list[HostPort]:
        """Return the configured hosts with the ports of the stored addresses. This needs no valid intro token."""
        rpc_addresses = self._found[entry] = await source() or self._found.get(entry, ())
        ports = {self._own_port}
        for stored_address in self._stored:
            with suppress(TxconsulError):
                ports.add(parse(stored_address, self._own_port).port)
        return [(host, port) for host, _ in rpc_addresses for port in sorted(ports)]

    async def _by_request(self) -> list[HostPort]:
        """Return the gossip addresses that a configured server has named. Ask the servers again if a request is due."""
        if self._clock.seconds() >= self._request_at:
            for address in [join_address(*one) for entry in self._entries for one in self._found.get(entry, ())]:
                with suppress(TxconsulError):
                    parsed = [parse(entry, self._own_port) for entry in await self._ask(address)]
                    self._received = [(one.host, one.port) for one in parsed]
                    self._request_at = self._clock.seconds() + RESPONDED_SECONDS
                    break
            else:
                self._request_at = self._clock.seconds() + REQUEST_SECONDS
        return self._received
