"""Looks for a running secured cluster before a first server founds one."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred, FirstError, gatherResults
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.checks.programs import program_starter
from txconsul.agent.joining.retry_join_setup import resolve_entries
from txconsul.agent.secure.server_calls import SetupCalls
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address

#: The time for the lookup of an entry of C{retry_join}, and then for the handshake with each of its hosts.
LOOKUP_SECONDS, HANDSHAKE_SECONDS = 10.0, 3.0


async def find_secured_servers(configuration: AgentConfiguration, network: INetwork, calls: SetupCalls) -> list[str]:
    """
    Return the addresses of the secured servers at the hosts of C{retry_join}, with this agent's C{ports.server}.

    All entries and hosts are tried at once, so that one which hangs hides no other.
    """
    clock, own = network.clock, join_address(configuration.advertise_address, configuration.ports.server)
    start = program_starter(clock)

    async def find(entry: str) -> list[str]:
        lookup = resolve_entries([entry], configuration, network, start, keep_ports=False)
        addresses = [address for address in await _within(LOOKUP_SECONDS, clock, lookup, []) if address != own]
        tries = [_within(HANDSHAKE_SECONDS, clock, calls.is_secured_server(address), False) for address in addresses]
        results = await _all_of(tries)
        return [address for address, is_secured in zip(addresses, results, strict=True) if is_secured]

    searches = [Deferred.fromCoroutine(find(entry)) for entry in configuration.retry_join]
    return sorted({address for found in await _all_of(searches) for address in found})


async def _all_of[T](results: list[Deferred[T]]) -> list[T]:
    """Return all results. The first failure is raised as it is, so that a cancellation stays one."""
    try:
        return await gatherResults(results, consumeErrors=True)
    except FirstError as first:
        first.subFailure.raiseException()


def _within[T](seconds: float, clock: IReactorTime, work: Coroutine[Any, Any, T], otherwise: T) -> Deferred[T]:
    """Return the result of some work, or C{otherwise} if it takes too long."""
    return Deferred.fromCoroutine(work).addTimeout(seconds, clock, lambda result, seconds: otherwise)
