"""
The permissions of tokens, requested from servers: for client agents, and for servers of a secondary datacenter without
tokens.

A token, its roles and its policies are each cached for their own TTL. If no server can be reached after that of the
token, C{down_policy} decides. If that extends the cache, a token that only other servers of this datacenter have cached
counts too; see L{SharedTokens}. So does one that a client agent has stored, when no server has responded for two
seconds; see L{StoredTokens}.

Source: Consul's documentation of C{acl.token_ttl}, C{policy_ttl}, C{role_ttl} and C{down_policy}.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.authorizer_cache import TOKEN_BYTES, AuthorizerCache
from txconsul.acl.token_uses import SEEN_SECONDS
from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.agent.tokens.cached_token import CachedToken, OriginalToken
from txconsul.agent.tokens.link_cache import SECONDS_MIN
from txconsul.agent.tokens.shared_tokens import SharedTokens
from txconsul.agent.tokens.stored_tokens import StoredTokens, TokenPermissions
from txconsul.agent.tokens.token_fetcher import ANY_SERVER, TokenFetcher, is_refusal
from txconsul.api.rpc.remote_errors import HOP, is_without_path
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.configuration.sections.cluster import ACL
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenAuthorizer, TokenUnresolved, recovery_authorizer
from txconsul.door.door_context import Ask
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import (
    UNKNOWN_ACCESSOR,
    ACLDisabled,
    CallLost,
    DatacenterUnreachable,
    NoLeader,
    NoPathToDatacenter,
    TooManyRequests,
    TxconsulError,
    Unavailable,
    drop_frames,
    is_acl_not_found,
)
from txconsul.metrics.metrics import Metrics
from txconsul.records.acl.objects import ACLPolicy
from txconsul.records.acl.requests import ACLTokenResponse
from txconsul.records.memory_size import memory_size
from txconsul.records.query import QueryOptions
from txconsul.records.secrets import same_secret
from txconsul.state.db.uuid_keys import digits
from txconsul.state.db.watches import table
from txconsul.system.scheduling.timers import cancel
from txconsul.system.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: How long requests in a secondary wait for the renewal of a cached token: as long as for a silent primary.
RENEWAL_SECONDS = 3.7
#: If a client agent's renewal takes longer, the servers begin theirs, so that a request does not wait for both in turn.
SLOW_RENEWAL_SECONDS = 0.2
#: So many bytes of tokens are kept for C{down_policy}, whatever the budget: more than Consul's 1,024 tokens.
TOKENS_BYTES_MIN = 4 << 20
#: Seconds without a new request after a server replied that ACLs are disabled.
DISABLED_SECONDS = 30.0
#: A server passes an unchanged token on to the others this often, since they may have been restarted.
SHARE_SECONDS = 600.0
_UNKNOWN_BYTES = 1500
#: Seconds after a failed request within which the next one for a stored token, or for links, makes no client wait.
STILL_DOWN_SECONDS = 5.0
#: Links that are nearly outdated count so much longer, so that the requests that have waited can use them.
_LINKS_SECONDS_MIN = 0.25
#: The values of C{down_policy} that extend the cache.
EXTENDING = ("extend-cache", "async-cache")


class RemoteTokenResolver:
    """
    A L{txconsul.door.authorizer.TokenResolver} that requests tokens from servers, and caches them.

    @param ask: calls a method; see L{ICaller.call}.
    @param datacenter: this agent's.
    @param asked: the datacenter that has the tokens.
    @param store: that of a server: policies and roles are replicated to every datacenter.
    @param node: the name of this agent's node.
    @param seconds: monotonic; C{wall_ns}: the time of day, in ns since 1970.
    @param is_proxy_token: whether a registered proxy uses a token. Such a token is never evicted.
    @param shared: the caches of the other servers.
    @param stored: only if C{down_policy} extends the cache.
    @param clock: with it, requests wait at most L{RENEWAL_SECONDS} for a cached token of another datacenter.
    """

    def __init__(
        self,
        ask: Ask,
        settings: ACL,
        datacenter: str,
        node: str,
        seconds: Callable[[], float],
        wall_ns: Callable[[], int],
        asked: str = "",
        store: Store | None = None,
        metrics: Metrics | None = None,
        budget: Budget | None = None,
        *,
        is_proxy_token: Callable[[str], bool],
        shared: SharedTokens | None = None,
        stored: StoredTokens | None = None,
        clock: IReactorTime | None = None,
    ) -> None:
        metrics, budget = metrics or Metrics(), budget or Budget()
        self._resolve_timer = metrics.sample("acl.ResolveToken")
        self._hits = metrics.counter("acl.token.cache_hit")
        self._misses = metrics.counter("acl.token.cache_miss")
        self._log = ThrottledLog(seconds, "txconsul.acl")
        self._ask = ask
        self._settings = settings
        self._datacenter = datacenter
        self._node = node
        self._seconds = seconds
        self._expired_version = 0
        self._wall_ns = wall_ns
        self._cache: SizedCache[str, CachedToken] = SizedCache(
            "acl_tokens",
            budget,
            bytes_min=TOKENS_BYTES_MIN,
            is_in_use=lambda cached: (
                seconds() < cached.received_at + SECONDS_MIN or is_proxy_token(cached.authorizer.secret)
            ),
        )
        self._waiting: dict[str, list[Deferred[None]]] = {}
        self._fetcher = TokenFetcher(settings, datacenter, asked or datacenter, seconds, store, budget)
        self._decisions = AuthorizerCache(self._cache)
        self._recovery = ""
        #: In a client agent: called with the accessor ID of a token that is used, and that no server has seen lately.
        self.on_unseen_use: Callable[[str], object] | None = None
        self._disabled_until = 0.0
        self._shared = shared
        self._stored = stored
        self._clock = clock
        #: The tokens whose request takes so long that their stored permissions or C{down_policy} count meanwhile.
        self._overdue: set[str] = set()
        if stored is not None:
            stored.cached = self._permissions_to_store
        self._store = store
        self._policy_version = 0
        self._on_policy_change()

    def _on_policy_change(self) -> None:
        """A replicated policy or role takes effect at once, also for cached tokens."""
        self._policy_version += 1
        if self._store is not None:
            self._store.derived.wait((table("acl-policies"), table("acl-roles")), self._on_policy_change)

    def expire_all(self) -> None:
        """Resolve each token again at its next use: C{down_policy} may have extended it during an outage."""
        self._policy_version += 1
        self._expired_version = self._policy_version

    def has_expired(self, token: str) -> bool:
        """Return whether a cached token has reached its time of expiry."""
        cached = self._cache.get(token)
        return cached is not None and cached.expires_at is not None and cached.expires_at <= self._wall_ns()

    def recover_with(self, token: str) -> None:
        self._recovery = token

    def authorizer(self, token: str) -> Authorizer:
        """
        See L{txconsul.door.authorizer.TokenResolver}.

        @raise TokenUnresolved: the token is being requested from a server.
        """
        if same_secret(self._recovery, token):
            return recovery_authorizer(self._node, token)
        now = self._seconds()
        if now < self._disabled_until:
            return ALLOW_ALL
        cached = self._cache.get(token)
        if cached is None and self._stored is not None:
            self._stored.note_use(token)
        if cached is not None and cached.expires_at is not None and cached.expires_at <= self._wall_ns():
            if now >= cached.until:  # a new token may have its secret by now. The refusal waits for no server.
                self._put(token, cached._replace(until=self._until(self._settings.token_ttl)))
                Deferred.fromCoroutine(self.refresh(token))
            raise ACLNotFound()
        if cached is not None and now < cached.links_until and self._is_current(cached, now):
            self._hits.count += 1
            self._cache.hits += 1
            if now > cached.seen_until:
                self._report_use(token, cached, now)
            return cached.authorizer
        self._misses.add()
        if cached is not None and cached.is_stored and not self._has_stored(token):
            cached = self._end_stored(token, cached)
        if token in self._overdue and self._fall_back(token):
            return self.authorizer(token)
        waiter: Deferred[None] = Deferred()
        if token in self._waiting:
            self._waiting[token].append(waiter)
        else:
            self._waiting[token] = [waiter]
            is_current = cached is not None and self._is_current(cached, now)
            resolution = self._begin_links(token, cached) if cached and is_current else self._begin_token(token, cached)
            resolution.addErrback(self._on_resolve_failed, token).addBoth(self._notify_waiters, token, now)
        is_async = self._settings.down_policy == "async-cache"
        if cached is not None and is_async and cached.authorizer.accessor != UNKNOWN_ACCESSOR:
            waiter.addErrback(lambda _: None)
            if (present := self._cache.get(token)) is not None and now > present.seen_until:
                self._report_use(token, present, now)
            return (present or cached).authorizer
        raise TokenUnresolved(waiter)

    def _begin_token(self, token: str, cached: CachedToken | None) -> Deferred[None]:
        """Begin to request a token, and limit the wait if other permissions can count meanwhile."""
        resolution = Deferred.fromCoroutine(self._renew_after_start(token))
        if self._stored is not None and self._stored.has(token):
            # The stored token counts if no server responds in time, and at once if a request has just failed.
            is_down = cached is not None and cached.is_stored and self._seconds() < cached.until + STILL_DOWN_SECONDS
            timer = self._stored.clock.callLater(0 if is_down else TRY_SECONDS, self._on_overdue, token)
            resolution.addBoth(_cancel_timer, timer)
        if cached is not None and self._clock is not None and self._fetcher.asks_primary:
            # In a secondary, down_policy applies to the cached token if the primary does not renew it in time.
            resolution.addBoth(_cancel_timer, self._clock.callLater(RENEWAL_SECONDS, self._on_overdue, token))
            if self._store is None and self._shared is not None:
                # A client agent whose renewal is slow makes the servers renew their own copies meanwhile.
                timer = self._clock.callLater(SLOW_RENEWAL_SECONDS, self._shared.renew_if_outdated, token)
                resolution.addBoth(_cancel_timer, timer)
        return resolution

    def _begin_links(self, token: str, cached: CachedToken) -> Deferred[None]:
        """Begin to renew the roles and policies of a current token, and limit the wait."""
        resolution = Deferred.fromCoroutine(self._renew_links(token, cached))
        if self._clock is not None:
            is_down = cached.links_failed and self._seconds() < cached.links_until + STILL_DOWN_SECONDS
            timer = self._clock.callLater(0 if is_down else self._fetcher.links_wait_seconds(), self._on_overdue, token)
            resolution.addBoth(_cancel_timer, timer)
        return resolution

    def _is_current(self, cached: CachedToken, now: float) -> bool:
        """Return whether a cached token itself needs no request. Its roles and policies may."""
        return now < cached.until and cached.policy_version == self._policy_version

    def _report_use(self, token: str, cached: CachedToken, now: float) -> None:
        if self.on_unseen_use is not None and cached.authorizer.accessor != UNKNOWN_ACCESSOR:
            self._put(token, cached._replace(seen_until=now + SEEN_SECONDS))
            self.on_unseen_use(cached.authorizer.accessor)

    def accessor_of(self, token: str) -> str | None:
        """See L{txconsul.door.authorizer.TokenResolver}. A cached token counts also after C{token_ttl}."""
        cached = self._cache.get(token)
        if cached is not None and cached.authorizer.accessor != UNKNOWN_ACCESSOR:
            return "" if cached.expires_at and cached.expires_at <= self._wall_ns() else cached.authorizer.accessor
        if same_secret(self._recovery, token):
            return self.authorizer(token).accessor
        return "" if self._seconds() < self._disabled_until else None

    def resolve_with(self, ask: Ask, token: str) -> Deferred[None]:
        """Request a token in another way than usual, and cache it. A failure changes nothing."""
        # With the cache, this could wait for a usual request for the same policy.
        return Deferred.fromCoroutine(self._resolve(ask, token, ANY_SERVER, uses_cache=False))

    def without_servers(self, token: str) -> TokenAuthorizer:
        """The permissions that C{down_policy} gives to a token while no server can be reached."""
        cached, policy = self._stored_unless_cached(token) or self._cache.get(token), self._settings.down_policy
        if cached is not None and policy in EXTENDING:
            return cached.authorizer
        allowed = policy == "allow" or (policy != "deny" and self._settings.default_policy == "allow")
        # With "deny", reads must stay empty: after an error, caches would go on serving what the token has read.
        is_unchecked = self._store is not None and policy in EXTENDING and not allowed
        decision = PolicyAuthorizer((), default=allowed)
        return TokenAuthorizer(UNKNOWN_ACCESSOR, decision, secret=token, is_unchecked=is_unchecked)

    def _notify_waiters(self, result: Failure | None, token: str, started: float) -> None:
        self._resolve_timer.add((self._seconds() - started) * 1000)
        self._overdue.discard(token)
        for waiter in self._waiting.pop(token):
            waiter.callback(result)  # type: ignore[arg-type]

    def _on_overdue(self, token: str) -> None:
        """Let the requests that wait go on, if L{_fall_back} has permissions. The request to a server continues."""
        if self._fall_back(token):
            self._overdue.add(token)
            waiters, self._waiting[token] = self._waiting[token], []
            for waiter in waiters:
                waiter.callback(None)

    def _fall_back(self, token: str) -> bool:
        """
        Cache permissions for a token whose request is overdue, and return whether there are any. The stored ones
        come first. In a secondary, C{down_policy} applies, since a primary without a leader holds the call for long.
        """
        if self._extend_links(token) or self._use_stored(token) is not None:
            return True
        # A client agent also waits so long at a rate limit. Any caller can reach that, so it must not allow anything.
        if not self._fetcher.asks_primary or (self._store is None and self._settings.down_policy == "allow"):
            return False
        self._on_resolve_failed(Failure(Unavailable("the primary datacenter has not responded in time")), token)
        return True

    # ---- see StoredTokens ----

    async def update_stored(self, token: str) -> None:
        """A server has refused what a token's cached permissions allow. Replace the stored ones, or delete them."""
        if self._stored is not None and self._stored.has(token):
            try:
                await self._resolve(self._ask, token, QueryOptions(), uses_cache=False)
            except TxconsulError:
                await self._delete(token, self._stored)

    async def renew_stored(self, token: str) -> None:
        """Request a stored token again, since it may be deleted. Only its refusal deletes it from the disk."""
        with suppress(TxconsulError):
            await self._resolve(self._ask, token, ANY_SERVER)

    async def _delete(self, token: str, stored: StoredTokens) -> None:
        """Delete a refused token from the disk, and then from the cache. It must not be stored again in between."""
        if (cached := self._cache.get(token)) is not None:
            self._put(token, cached._replace(permissions=None))
        await stored.delete(token)
        self._cache.pop(token)

    def _has_stored(self, token: str) -> bool:
        return self._stored is not None and self._stored.has(token)

    def _permissions_to_store(self, token: str) -> TokenPermissions | None:
        cached = self._cache.get(token)
        if cached is None or (token in self._waiting and not self._is_current(cached, self._seconds())):
            return None  # the reply will be stored, unlike one for only its links
        return cached.permissions

    def _use_stored(self, token: str) -> CachedToken | None:
        """Cache the stored permissions of a token, if there are any. That is brief, so a server soon replaces them."""
        permissions = None if self._stored is None else self._stored.use(token)
        if permissions is None:
            return None
        authorizer, until = self._authorizer_of(token, permissions), self._until(SECONDS_MIN)
        expires_at, version = permissions.expires_at, self._policy_version
        cached = CachedToken(authorizer, self._seconds(), until, expires_at, version, None, is_stored=True)
        confirmed = self._cache.get(token)
        if confirmed is not None and confirmed.permissions == permissions:  # they outlast the stored item
            cached = cached._replace(permissions=confirmed.permissions, links=confirmed.links)
        self._put(token, cached)
        return cached

    def _end_stored(self, token: str, cached: CachedToken) -> CachedToken | None:
        """Stop using stored permissions. They stay cached, and are returned, if a server has sent them in this run."""
        if cached.permissions is None:
            self._cache.pop(token)
            return None
        self._put(token, cached := cached._replace(is_stored=False))
        return cached

    def _stored_unless_cached(self, token: str) -> CachedToken | None:
        """Call L{_use_stored}, unless the cache has permissions for the token that came from a server."""
        cached = self._cache.get(token)
        if cached is not None and cached.is_stored:
            self._end_stored(token, cached)
        elif cached is not None and cached.permissions is not None:
            return None
        return self._use_stored(token)

    async def _renew_after_start(self, token: str) -> None:
        """Like L{_renew}, but just after the start, a stored token is requested again after a failure."""
        while self._stored is not None and self._stored.seconds_to_try > 0 and self._stored.has(token):
            try:
                await self._renew(token)
                return
            except TxconsulError as error:
                if is_refusal(error) or ACLDisabled.text in str(error) or self._stored.seconds_to_try <= 0:
                    raise
            await deferLater(self._stored.clock, TRY_SECONDS / 4)
        await self._renew(token)

    # ---- see PrimaryTokenCache ----

    def cached(self, secret: str) -> tuple[ACLTokenResponse, float] | None:
        original = self._original(secret)
        if original is None:
            return None
        try:
            self.authorizer(secret)  # renews an outdated token, since the caller's request may come here next
        except TokenUnresolved as unresolved:
            unresolved.known.addErrback(lambda _: None)
        except ACLNotFound:
            return None
        original = self._fetcher.with_replicated(original)
        response = ACLTokenResponse(
            token=original.token, expanded_roles=original.roles, expanded_policies=original.policies
        )
        return response, self._seconds() - original.read_at

    async def refresh(self, secret: str) -> None:
        try:
            await self._resolve(self._ask, secret, QueryOptions(), share=False)  # a follower may lack the change
        except TxconsulError as error:
            if is_refusal(error):
                self._cache.pop(secret)

    async def token_changed(self, accessor: str) -> None:
        key = digits(accessor)
        for secret in [secret for secret, cached in self._cache.items() if digits(cached.authorizer.accessor) == key]:
            others = None if self._shared is None else self._shared.refresh(secret)
            await self.refresh(secret)
            if others is not None:
                await others

    # ---- requests ----

    def _original(self, presented: str) -> OriginalToken | None:
        cached = self._cache.get(presented)
        return None if cached is None else cached.original

    async def _renew(self, presented: str) -> None:
        """Update a token that is not cached or is outdated."""
        cached = self._cache.get(presented)
        is_valid = cached is not None and cached.policy_version >= self._expired_version
        if is_valid and cached is not None and cached.original is not None and self._seconds() < cached.until:
            current = self._fetcher.with_replicated(cached.original)  # only policies or roles have changed
            if self._fetcher.is_replicated(current):
                self._accept(presented, current, inf, cached.until)
                return
        try:
            await self._resolve(self._ask, presented, ANY_SERVER)
        except TxconsulError as error:
            is_known = cached is not None and cached.authorizer.accessor != UNKNOWN_ACCESSOR
            if is_known and is_refusal(error):
                self._share(presented)
            is_known = is_known or self._has_stored(presented)
            if is_known or not self._is_primary_down(error) or not await self._take_shared(presented):
                raise

    async def _renew_links(self, presented: str, cached: CachedToken) -> None:
        """Update the outdated roles and policies of a token. Only if one has changed, the token is requested too."""
        try:
            until = await self._fetcher.confirm(self._ask, presented, cached.links)
            present, now = self._cache.get(presented), self._seconds()
            if until is None or present is None or present.links != cached.links or not self._is_current(present, now):
                await self._renew(presented)
            else:
                self._put(
                    presented, present._replace(links_until=max(until, now + _LINKS_SECONDS_MIN), links_failed=False)
                )
        except TxconsulError as error:
            if is_refusal(error) or ACLDisabled.text in str(error) or not self._extend_links(presented):
                raise
            self._log.error(type(error), "Error resolving roles and policies: error={error}", error=error)

    def _extend_links(self, token: str) -> bool:
        """Keep roles and policies that no server has renewed, if the token itself is current. Return whether it is."""
        cached, now = self._cache.get(token), self._seconds()
        if cached is None or not self._is_current(cached, now):
            return False
        self._put(token, cached._replace(links_until=now + self._fetcher.links_ttl, links_failed=True))
        return True

    def _is_primary_down(self, error: TxconsulError) -> bool:
        if self._store is not None:  # a server asks only the primary
            return not is_refusal(error) and ACLDisabled.text not in str(error)
        text = str(error)
        if isinstance(error, CallLost | NoLeader):  # it counts only if a server has got it from the primary
            return text.startswith(2 * HOP)
        return is_without_path(text) or any(kind.text in text for kind in (DatacenterUnreachable, NoPathToDatacenter))

    async def _take_shared(self, presented: str) -> bool:
        """Use a token that another server has cached, if C{down_policy} permits. @return: whether there is one."""
        if self._shared is None or self._settings.down_policy not in EXTENDING:
            return False
        found = await self._shared.find(presented)
        if found is None or found.value.token is None:
            return False
        now, copy = self._seconds(), found.value
        links = tuple(copy.expanded_roles or ()), tuple(copy.expanded_policies or ())
        original = OriginalToken(found.value.token, *links, now - found.last_contact, now)
        await self._store_and_accept(presented, self._fetcher.with_replicated(original), now + self._fetcher.links_ttl)
        return True

    def _share(self, presented: str) -> None:
        if self._shared is not None and self._store is not None:
            self._shared.refresh(presented)

    async def _resolve(
        self, ask: Ask, presented: str, options: QueryOptions, share: bool = True, uses_cache: bool = True
    ) -> None:
        """
        Request a token, with its roles and policies.

        @param share: whether the other servers request it too, if it is new here or has changed.
        @param uses_cache: whether cached roles and policies count.
        """
        try:
            token, roles, policies, links_until = await self._fetcher.fetch(ask, presented, options, uses_cache)
        except TxconsulError as error:
            if self._stored is not None and is_refusal(error):
                await self._delete(presented, self._stored)
            raise
        now, before = self._seconds(), self._original(presented)
        original = OriginalToken(token, roles, policies, now, now)
        if before is not None and before[:3] == original[:3] and now < before.shared_at + SHARE_SECONDS:
            original = original._replace(shared_at=before.shared_at)
        elif share:
            self._share(presented)
        await self._store_and_accept(presented, original, links_until)

    async def _store_and_accept(self, presented: str, original: OriginalToken, links_until: float) -> None:
        """Store new permissions before they apply, so that no restart brings wider ones back."""
        if self._stored is not None:
            permissions = original.permissions(self._datacenter)
            self._authorizer_of(presented, permissions)  # invalid rules are not stored
            await self._stored.save(presented, permissions)
        self._accept(presented, original, links_until)

    def _accept(self, presented: str, original: OriginalToken, links_until: float, until: float | None = None) -> None:
        """Cache the permissions of a token, by default for C{token_ttl}."""
        permissions = original.permissions(self._datacenter)
        cached = CachedToken(
            self._authorizer_of(presented, permissions),
            self._seconds(),
            self._until(self._settings.token_ttl) if until is None else until,
            permissions.expires_at,
            self._policy_version,
            None if self._store is None else original,
            None if self._stored is None else permissions,
            seen_until=original.read_at + SEEN_SECONDS,
            links=original.links(),
            links_until=max(links_until, self._seconds() + _LINKS_SECONDS_MIN),
        )
        self._put(presented, cached)

    def _authorizer_of(self, presented: str, permissions: TokenPermissions) -> TokenAuthorizer:
        policies = tuple([ACLPolicy(name=name, rules=rules) for name, rules in permissions.policies])
        return TokenAuthorizer(
            permissions.accessor,
            self._decisions.of(policies, default=self._settings.default_policy == "allow"),
            secret=presented,
            description=permissions.description,
            name=permissions.name,
            auth_method=permissions.auth_method,
            key_lists=self._settings.enable_key_list_policy,
        )

    def _until(self, seconds: float) -> float:
        return self._seconds() + max(seconds if self._cache.budget.bytes_max else 0.0, SECONDS_MIN)

    def _put(self, presented: str, cached: CachedToken) -> None:
        # Without servers, a token has an authorizer of its own, and may be any long text.
        size = TOKEN_BYTES + len(presented) + (_UNKNOWN_BYTES if cached.authorizer.accessor == UNKNOWN_ACCESSOR else 0)
        size += memory_size(cached.links)
        if cached.original is not None:  # its roles and policies are shared with the state or the other caches
            size += memory_size(cached.original.token)
        if cached.permissions is not None:
            size += memory_size(cached.permissions)
        self._cache.put(presented, cached, size)

    def _on_resolve_failed(self, reason: Failure, token: str) -> Failure | None:
        """Pass on the refusal of a token. If no server could be reached, apply C{down_policy} instead."""
        reason.trap(TxconsulError)
        drop_frames(reason)
        message = str(reason.value)
        if is_refusal(reason.value):
            self._cache.pop(token)
            return Failure(ACLNotFound()) if is_acl_not_found(message) else reason
        if ACLDisabled.text in message:
            self._log.logger.debug("ACLs disabled on servers, will retry: seconds={seconds}", seconds=DISABLED_SECONDS)
            self._disabled_until = self._seconds() + DISABLED_SECONDS
            return None
        self._log.error(type(reason.value), "Error resolving token: error={error}", error=message)
        if self._stored_unless_cached(token) is not None:
            return None
        cached, authorizer = self._cache.get(token), self.without_servers(token)
        if authorizer.accessor == UNKNOWN_ACCESSOR and isinstance(reason.value, TooManyRequests):
            return reason  # the servers are not down, and a flood must not give permissions to invented tokens
        now, version = self._seconds(), self._policy_version
        if cached is None or authorizer.accessor == UNKNOWN_ACCESSOR:  # briefly: the token works when a server is back
            self._put(token, CachedToken(authorizer, now, self._until(SECONDS_MIN), None, version, None))
            return None
        if cached.original is not None:
            self._accept(token, self._fetcher.with_replicated(cached.original), inf)
        else:
            self._put(
                token,
                cached._replace(received_at=now, policy_version=version, until=self._until(self._settings.token_ttl)),
            )
        self._extend_links(token)
        return None


def _cancel_timer(result: Failure | None, timer: IDelayedCall) -> Failure | None:
    cancel(timer)
    return result
