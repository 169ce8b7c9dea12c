"""
Resolve addresses from users, and join the agents there.

Only addresses and names are supported here. Programs and providers (L{txconsul.agent.joining.discovery}) are only for
the configuration, since any HTTP client may send a join request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from random import Random

from twisted.internet.defer import Deferred, DeferredList, succeed
from twisted.internet.error import DNSLookupError
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.pools.dns_over_tcp import Nameserver, resolve_over_tcp
from txconsul.errors import TxconsulError, Unavailable, drop_frames, error_text, several
from txconsul.gossip.addresses import BadAddress, address_of, parse
from txconsul.gossip.pool import REJOIN_OVERLAP_SECONDS
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address
from txconsul.net.dial_errors import lookup_error
from txconsul.net.lookups import names_of_members

_log = Logger("txconsul.agent.joining")


class CannotResolve(Unavailable):
    """The host name cannot be resolved."""

    is_fault = False


class CannotJoin(TxconsulError):
    """No agent could be joined. The text has the reason for each address, one a line."""


async def resolve(
    network: INetwork, address: str, default_port: int, *, nameserver: Nameserver | None = None
) -> list[tuple[str, int]]:
    """
    Resolve an address from a user.

    @param address: see L{parse}.
    @param default_port: used if the address has none.
    @param nameserver: is queried over TCP before the resolver; None for no such query.
    @return: IP addresses and ports, at least one.
    @raise BadAddress, CannotResolve: there are none.
    """
    _, host, port = parse(address, default_port)
    literal_ip = address_of(host)
    if literal_ip is not None:
        return [(literal_ip, port)]
    ips = [] if nameserver is None else await resolve_over_tcp(network, host, nameserver)
    if not ips:
        with names_of_members():
            lookup = network.resolve_all(host)
        try:
            ips = await lookup
        except DNSLookupError as error:
            drop_frames(error)
            raise CannotResolve(lookup_error(error, host)) from None
    return [(ip, port) for ip in ips]


async def join_all(
    network: INetwork,
    addresses: Sequence[str],
    default_port: int,
    join: Callable[[str, int], Awaitable[object]],
    clock: IReactorTime,
    *,
    nameserver: Nameserver | None = None,
    wait_for_turn: Callable[[], Awaitable[None]] = lambda: succeed(None),
    random: Random | None = None,
) -> int:
    """
    Join through all given addresses, one after the other, to learn the members that each of them knows. An attempt
    that takes long goes on beside the next one, so that the servers of a lost datacenter do not each cost a timeout.

    @param addresses: see L{parse}.
    @param join: joins through the agent at an IP address and a port; its failure gives the reason.
    @param wait_for_turn: is awaited before each attempt.
    @param random: chooses the first address, also among those of a name; None keeps their order.
    @return: the number of agents that were joined.
    @raise CannotJoin: there were none.
    """
    joined = 0
    problems: list[str] = []

    async def attempt(host: str, port: int) -> None:
        nonlocal joined
        try:
            await join(host, port)
        except Exception as error:  # for any error, the other addresses are still tried
            problems.append(f"Failed to join {join_address(host, port)}: {error_text(error)}")
            _log.info("{problem}", problem=problems[-1])
        else:
            joined += 1

    attempts: list[Deferred[None]] = []
    for address in _rotated(addresses, random):
        try:
            resolved = await resolve(network, address, default_port, nameserver=nameserver)
        except (BadAddress, CannotResolve) as error:
            problems.append(f"Failed to resolve {address}: {error}")
            _log.warn("{problem}", problem=problems[-1])
            continue
        for host, port in _rotated(resolved, random):
            await wait_for_turn()
            attempts.append(Deferred.fromCoroutine(attempt(host, port)))
            await _end_or_overlap(attempts[-1], clock)
    await DeferredList(attempts)
    if not joined and problems:
        raise CannotJoin(several(problems))
    return joined


def _rotated[T](items: Sequence[T], random: Random | None) -> list[T]:
    start = random.randrange(len(items)) if random is not None and len(items) > 1 else 0
    return [*items[start:], *items[:start]]


def _end_or_overlap(attempt: Deferred[None], clock: IReactorTime) -> Deferred[None]:
    """Fire when an attempt has ended, or when it is time to start the next one beside it."""
    waiting: Deferred[None] = Deferred(lambda _: timer.cancel())
    timer = clock.callLater(REJOIN_OVERLAP_SECONDS, waiting.callback, None)

    def on_end(_: None) -> None:
        if timer.active():
            timer.cancel()
            waiting.callback(None)

    attempt.addCallback(on_end)
    return waiting
