"""Requests a token from the servers, with those of its roles and policies that are neither replicated nor cached."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import TYPE_CHECKING

from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.agent.tokens.cached_token import OriginalToken, TokenLinks, digest_of
from txconsul.agent.tokens.link_cache import SECONDS_MIN, LinkCache, policy_ids_of, role_ids_of, usual_forms
from txconsul.api.methods.acl import queries, tokens
from txconsul.basics.sized_cache import Budget
from txconsul.configuration.sections.cluster import ACL
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.door.token_resolver import ACLNotFound, RootDenied
from txconsul.errors import PermissionDenied, TxconsulError, is_acl_not_found
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken
from txconsul.records.acl.requests import (
    BY_SECRET,
    ACLPolicyBatchGetRequest,
    ACLRoleBatchGetRequest,
    ACLTokenGetRequest,
)
from txconsul.records.query import Context, QueryOptions
from txconsul.state.db.uuid_keys import digits

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: A follower may respond, too.
ANY_SERVER = QueryOptions(allow_stale=True)
#: Servers may refuse to decode the request for a longer secret. That must not count as an outage.
_SECRET_LENGTH_MAX = 32 << 10
#: A renewal of links counts as overdue after this multiple of the last lookup's duration, but not before these seconds.
_OVERDUE_FACTOR, _OVERDUE_SECONDS_MIN = 5, 0.2


class TokenFetcher:
    """
    Requests tokens, and caches their roles and policies.

    @param datacenter: this agent's.
    @param token_datacenter: the datacenter that has the tokens.
    @param seconds: monotonic.
    @param store: that of a server: policies and roles are replicated to every datacenter.
    @ivar asks_primary: whether tokens come from another datacenter. A client agent sees that in the responses.
    """

    def __init__(
        self,
        settings: ACL,
        datacenter: str,
        token_datacenter: str,
        seconds: Callable[[], float],
        store: Store | None,
        budget: Budget,
    ) -> None:
        self.asks_primary = token_datacenter != datacenter
        self._datacenter = datacenter
        self._token_datacenter = token_datacenter
        self._store = store
        self._seconds = seconds
        self._token_ttl = settings.token_ttl
        #: How long the last successful request for a token took, with its roles and policies.
        self._lookup_seconds = 0.0
        self._policies: LinkCache[ACLPolicy] = LinkCache(
            "acl_policies",
            budget,
            settings.policy_ttl,
            seconds,
            lambda id: store.tables.acl.policies.rows.get(digits(id)) if store else None,
        )
        # Without a TTL of their own, roles are requested with each token, and in between as often as policies.
        self._role_age_with_token = inf if settings.role_ttl else SECONDS_MIN
        self._roles: LinkCache[ACLRole] = LinkCache(
            "acl_roles",
            budget,
            settings.role_ttl or (settings.policy_ttl if settings.policy_ttl < settings.token_ttl else inf),
            seconds,
            # without links to deleted policies: the primary refuses a request for those
            lambda id: store.acl_policies.role(id)[1] if store else None,
        )

    @property
    def links_ttl(self) -> float:
        """Return the shorter of the times for which roles and policies are cached."""
        return min(self._roles.ttl, self._policies.ttl)

    def links_wait_seconds(self) -> float:
        """
        Return how many seconds a request with a current token waits for its roles and policies. Unless their TTL is
        shorter than the token's, they are outdated only because another token has fetched them earlier. Silent servers
        must not stall the request for that, so it waits only while a reply is still likely.
        """
        if self.links_ttl < self._token_ttl:
            return TRY_SECONDS
        return min(max(_OVERDUE_FACTOR * self._lookup_seconds, _OVERDUE_SECONDS_MIN), TRY_SECONDS)

    def with_replicated(self, original: OriginalToken) -> OriginalToken:
        """Return a token with the replicated roles and policies, which may have changed since it was cached."""
        roles = self._roles.newest(role_ids_of(original.token), original.roles)
        policies = self._policies.newest(usual_forms(policy_ids_of(original.token, *roles)), original.policies)
        return original._replace(roles=roles, policies=policies)

    def is_replicated(self, original: OriginalToken) -> bool:
        """Return whether this server has replicated all roles and policies of a token."""
        policy_ids = policy_ids_of(original.token, *original.roles)
        return self._roles.has_all(role_ids_of(original.token)) and self._policies.has_all(policy_ids)

    async def fetch(
        self, ask: Ask, presented: str, options: QueryOptions, uses_cache: bool
    ) -> tuple[ACLToken, tuple[ACLRole, ...], tuple[ACLPolicy, ...], float]:
        """
        Request a token. Return it, its roles, its policies, and the time at which the first of those is outdated.

        @param uses_cache: whether cached roles and policies count.
        """
        started = self._seconds()
        token_with_links = await self._fetch(ask, presented, options, uses_cache)
        self._lookup_seconds = self._seconds() - started
        return token_with_links

    async def _fetch(
        self, ask: Ask, presented: str, options: QueryOptions, uses_cache: bool
    ) -> tuple[ACLToken, tuple[ACLRole, ...], tuple[ACLPolicy, ...], float]:
        if len(presented) > _SECRET_LENGTH_MAX:
            raise ACLNotFound()
        secret = presented or ANONYMOUS_SECRET
        request = ACLTokenGetRequest(
            datacenter=self._token_datacenter, token_id=secret, token_id_type=BY_SECRET, options=options
        )
        response = (await call_method(ask, tokens.token, request, Context(token=presented, source="acl"))).value
        token = response.token
        if token is None:
            raise ACLNotFound()
        if response.source_datacenter and self._store is None:
            self.asks_primary = response.source_datacenter != self._datacenter
        if token.local and response.source_datacenter not in ("", self._datacenter):
            raise PermissionDenied(
                f'Permission denied: This is a local token in datacenter "{response.source_datacenter}"'
            )
        links = TokenLinks((*role_ids_of(token),), (*policy_ids_of(token),))
        try:
            if uses_cache:
                return token, *await self._fetch_links(ask, presented, links, ANY_SERVER, self._role_age_with_token)
            return token, *await self._fetch_links(ask, presented, links, options, role_age=0, policy_age=0)
        except PermissionDenied:
            if not uses_cache:
                raise
        # Servers refuse all links if the token has lost one of them, which a cached role may still name.
        try:
            return await self.fetch(ask, presented, options, uses_cache=False)
        except TxconsulError as error:
            if is_refusal(error):
                raise
        raise PermissionDenied()  # down_policy must not extend what the token has lost

    async def confirm(self, ask: Ask, presented: str, links: TokenLinks) -> float | None:
        """
        Renew the outdated roles and policies of a token, and return when the next is outdated.

        @return: None if one has changed or is refused. Then the token must be requested again.
        """
        try:
            roles, policies, until = await self._fetch_links(ask, presented, links, ANY_SERVER)
        except TxconsulError as error:
            if is_refusal(error):
                return None
            raise
        return until if digest_of(roles, policies) == links.digest else None

    async def _fetch_links(
        self,
        ask: Ask,
        presented: str,
        links: TokenLinks,
        options: QueryOptions,
        role_age: float = inf,
        policy_age: float = inf,
    ) -> tuple[tuple[ACLRole, ...], tuple[ACLPolicy, ...], float]:
        """Return the roles and policies of a token, and when the first is outdated. See L{LinkCache.get} for ages."""
        context, datacenter = Context(token=presented, source="acl"), self._token_datacenter

        async def request_roles(ids: tuple[str, ...]) -> Iterable[ACLRole]:
            request = ACLRoleBatchGetRequest(datacenter=datacenter, token=presented, options=options, role_ids=ids)
            return (await call_method(ask, queries.resolve_roles, request, context)).value

        async def request_policies(ids: tuple[str, ...]) -> Iterable[ACLPolicy]:
            request = ACLPolicyBatchGetRequest(datacenter=datacenter, token=presented, options=options, policy_ids=ids)
            return (await call_method(ask, queries.resolve_policies, request, context)).value

        roles, roles_until = await self._roles.get(links.role_ids, role_age, request_roles)
        linked = [*links.policy_ids, *policy_ids_of(*roles)]
        try:
            policies, until = await self._policies.get(usual_forms(linked), policy_age, request_policies)
        except PermissionDenied:
            if usual_forms(linked) == linked:
                raise
            # An update by Consul or an earlier release may have stored an ID in upper case.
            policies, until = await self._policies.get(linked, policy_age, request_policies)
        return roles, policies, min(roles_until, until)


def is_refusal(error: BaseException | None) -> bool:
    """Return whether an error says that a server has refused a token."""
    return isinstance(error, PermissionDenied) or is_acl_not_found(error) or RootDenied.text in str(error)
