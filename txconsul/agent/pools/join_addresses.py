"""
Resolve addresses from users, and join the agents there.

Only addresses and names are supported here. Programs and providers (L{txconsul.agent.joining.discovery}) are only for
the configuration, since any HTTP client may send a join request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from twisted.internet.defer import Deferred
from twisted.internet.error import DNSLookupError
from twisted.logger import Logger

from txconsul.agent.pools.dns_over_tcp import Nameserver, ask
from txconsul.errors import TxconsulError, Unavailable, several
from txconsul.gossip.addresses import BadAddress, address_of, format_address, parse
from txconsul.interfaces import INetwork

_log = Logger("txconsul.agent.joining")


class CannotResolve(Unavailable):
    """The host name cannot be resolved."""


class CannotJoin(TxconsulError):
    """No agent could be joined. The text has the reason for each address, one a line."""


def resolve(
    network: INetwork, text: str, default_port: int, *, nameserver: Nameserver | None = None
) -> Deferred[list[tuple[str, int]]]:
    """
    Resolve an address from a user.

    @param text: see L{parse}.
    @param default_port: used if the text has none.
    @param nameserver: is queried over TCP before the resolver; None for no such query.
    @return: a Deferred firing with IP addresses and ports, at least one; it fails with L{BadAddress} or
        L{CannotResolve}.
    """
    return Deferred.fromCoroutine(_resolve(network, text, default_port, nameserver))


async def _resolve(
    network: INetwork, text: str, default_port: int, nameserver: Nameserver | None
) -> list[tuple[str, int]]:
    _, host, port = parse(text, default_port)
    address = address_of(host)
    if address is not None:
        return [(address, port)]
    found = [] if nameserver is None else await ask(network, host, nameserver)
    if not found:
        try:
            found = await network.resolve_all(host)
        except DNSLookupError:
            raise CannotResolve(f"lookup {host}: no such host") from None
    return [(each, port) for each in found]


def join_all(
    network: INetwork,
    texts: Sequence[str],
    default_port: int,
    join: Callable[[str, int], Awaitable[object]],
    *,
    nameserver: Nameserver | None = None,
) -> Deferred[int]:
    """
    Join through all given addresses, one after the other, to learn the members that each of them knows.

    @param texts: see L{parse}.
    @param join: joins through the agent at an IP address and a port; its failure gives the reason.
    @return: a Deferred firing with the number of agents that were joined; it fails with L{CannotJoin} if there were
        none.
    """
    return Deferred.fromCoroutine(_join_all(network, texts, default_port, join, nameserver))


async def _join_all(
    network: INetwork,
    texts: Sequence[str],
    default_port: int,
    join: Callable[[str, int], Awaitable[object]],
    nameserver: Nameserver | None,
) -> int:
    joined = 0
    problems: list[str] = []
    for text in texts:
        try:
            places = await resolve(network, text, default_port, nameserver=nameserver)
        except (BadAddress, CannotResolve) as error:
            problems.append(f"Failed to resolve {text}: {error}")
            _log.warn("{problem}", problem=problems[-1])
            continue
        for host, port in places:
            try:
                await join(host, port)
            except Exception as error:  # for any error, the other addresses are still tried
                problems.append(f"Failed to join {format_address(host, port)}: {error}")
                _log.info("{problem}", problem=problems[-1])
            else:
                joined += 1
    if not joined and problems:
        raise CannotJoin(several(problems))
    return joined
