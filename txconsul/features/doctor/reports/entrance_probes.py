"""Finds the failures that requests would have at this agent's entrances. No probe counts for a rate limit."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.agent.timed_calls import within
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.api.dns.server import DNSServer
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.authorizer import Authorizer, TokenResolver, TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.errors import UNKNOWN_ACCESSOR, TxconsulError
from txconsul.metrics.entrances import cause_of
from txconsul.metrics.jobs import public_text
from txconsul.records.operator.entrances import (
    CONNECTIONS,
    DNS,
    EXTENSION,
    FAULT,
    HTTP,
    LIMIT,
    LOCAL_PORTS,
    LOGINS,
    NO_ROUTE,
    OWN_TOKEN,
    RECURSORS,
    SIGNING,
    EntranceFailure,
)

#: The bytes of a small request's body, the operations of a small transaction, and the seconds of a quick handshake.
SMALL_BYTES, SMALL_OPERATIONS, QUICK_SECONDS = 128, 2, 0.005
#: Seconds for finding the permissions of a token.
_TOKEN_SECONDS = 1.5


class EntranceProbes:
    """Tries the agent's default token, its DNS token and its DNS recursors, for a report of the doctor."""

    def __init__(
        self,
        configuration: AgentConfiguration,
        context: DoorContext,
        tokens: AgentTokens,
        dns: Callable[[], DNSServer | None],
    ) -> None:
        """
        Keep what the probes need. Nothing is tried before L{failures} is called.

        @param dns: returns the agent's DNS server, or None.
        """
        self._has_dns = bool(configuration.dns_addresses)
        self._context = context
        self._tokens = tokens
        self._dns = dns

    async def failures(self, authorizer: Authorizer) -> tuple[EntranceFailure, ...]:
        """
        Return the causes for which requests to this agent fail, such as HTTP or DNS requests.

        The causes come from real requests that have failed, and from a test of the agent's default token, DNS token and
        DNS recursors. Error texts are hidden if they may contain names that C{authorizer} may not read.
        """
        dns, tokens = self._dns() if self._has_dns else None, self._tokens
        probes = [self._try_token(HTTP, tokens.default)]
        if dns is not None:
            probes += [self._try_token(DNS, tokens.dns), _try_recursors(dns)]
        probed = [failure for probe in [*map(Deferred.fromCoroutine, probes)] for failure in await probe]
        return tuple([_readable(result, authorizer) for result in self._context.metrics.entrances.failures(probed)])

    async def _try_token(self, entrance: str, token: str) -> Sequence[EntranceFailure]:
        resolver, failure = self._context.token_resolver, EntranceFailure(entrance=entrance, cause=OWN_TOKEN)
        if resolver is None or not token:
            return ()
        try:
            authorizer = await self._permissions(resolver, token)
        except TxconsulError as error:
            return [replace(failure, error=str(error))] if cause_of(error, True) == OWN_TOKEN else ()
        decision, is_for_dns = authorizer.decision, entrance == DNS and token != self._tokens.default
        if not is_for_dns or decision is None or authorizer.accessor == UNKNOWN_ACCESSOR:
            return ()
        # An instance is left out of an answer if its node cannot be read.
        if decision.may_some("read", "node") or decision.may_some("read", "query"):
            return ()
        return [replace(failure, error="it may read no node and no prepared query")]

    async def _permissions(self, resolver: TokenResolver, token: str) -> Authorizer:
        try:
            return resolver.authorizer(token)
        except TokenUnresolved as unresolved:
            await within(_TOKEN_SECONDS, self._context.clock, unresolved.known)
        try:
            return resolver.authorizer(token)
        except TokenUnresolved as unresolved:
            unresolved.known.addErrback(lambda _: None)
            raise


async def _try_recursors(dns: DNSServer) -> Sequence[EntranceFailure]:
    error = "" if dns.recursor is None else await dns.recursor.probe()
    return [EntranceFailure(entrance=RECURSORS, cause=FAULT, error=error)] if error else ()


def _readable(failure: EntranceFailure, authorizer: Authorizer) -> EntranceFailure:
    """Return a failure without the secrets in its error. Hide the error if it may have names the token cannot read."""
    failure = replace(failure, error=public_text(failure.error))
    has_names = failure.cause in (FAULT, NO_ROUTE, EXTENSION) or failure.entrance == LOCAL_PORTS
    if not has_names or failure.entrance in (RECURSORS, SIGNING):
        return failure
    if failure.entrance == LOGINS:
        missing = "" if authorizer.may("read", "acl") else "acl:read"
    else:
        missing = "" if authorizer.reads_catalog else "node:read and service:read for all names"
    return replace(failure, error=f"hidden, since the token of this request lacks {missing}") if missing else failure


def too_low_limits(configuration: AgentConfiguration) -> Iterator[EntranceFailure]:
    """
    Yield a failure for each setting in C{limits} that is so low that no ordinary request can succeed, such as a tiny
    C{kv_max_value_size}.
    """
    limits, has_https = configuration.limits, bool(configuration.https_addresses)
    body_bytes = limits.http_max_request_body_size
    for entrance, key, is_too_low in (
        (HTTP, "kv_max_value_size", limits.kv_max_value_size < SMALL_BYTES),
        (HTTP, "http_max_request_body_size", 0 < body_bytes < SMALL_BYTES),
        (HTTP, "txn_max_ops", limits.txn_max_ops < SMALL_OPERATIONS),
        (CONNECTIONS, "https_handshake_timeout", has_https and 0 < limits.https_handshake_timeout < QUICK_SECONDS),
        (
            CONNECTIONS,
            "rpc_handshake_timeout",
            configuration.server and 0 < limits.rpc_handshake_timeout < QUICK_SECONDS,
        ),
    ):
        if is_too_low:
            yield EntranceFailure(
                entrance=entrance, cause=LIMIT, error=f"limits.{key} is too low for any ordinary request"
            )
