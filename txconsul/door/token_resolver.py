"""
The permissions of tokens, from the tokens, policies and roles in this server's state.

They are cached for each token until the token, or any policy or role, changes. Tokens with the same policies share one
decision (L{AuthorizerCache}).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import Struct
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.acl.authorizer_cache import TOKEN_BYTES, AuthorizerCache
from txconsul.acl.token_policies import policies_of
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.door.authorizer import Authorizer, TokenAuthorizer, TokenUnresolved, recovery_authorizer
from txconsul.door.door_context import NextHop
from txconsul.errors import InvalidRequest, NotCaughtUp, NotYetWritten, PermissionDenied, drop_frames
from txconsul.language.go.time import unpack_time
from txconsul.metrics.metrics import Metrics
from txconsul.records.acl.builtin_policies import ANONYMOUS, ANONYMOUS_SECRET, MANAGEMENT
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken, expires
from txconsul.records.acl.requests import BY_SECRET, ACLTokenGetRequest
from txconsul.records.query import Context
from txconsul.records.secrets import same_secret
from txconsul.state.db.uuid_keys import digits
from txconsul.state.db.watches import table
from txconsul.state.replacement import is_late_copy, precedes_replacement
from txconsul.state.secure import CLUSTER_WATCH

if TYPE_CHECKING:
    from txconsul.door.acl_context import PrimaryTokenCache
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: Secrets that had a meaning in old versions.
ROOT_SECRETS = frozenset({"allow", "deny", "manage"})
_TOKENS = (table("acl-tokens"),)
_MANAGEMENT_KEY = digits(MANAGEMENT)
_NOT_BOOTSTRAPPED = (
    "ACL system must be bootstrapped before making any requests that require authorization: ACL not found"
)
_MAY_HAVE_LEAKED = (
    "the token with AccessorID '{}' has acl:write, but it or its auth method is older than the last replace-secrets,"
    " so replace it: ACL not found"
)
_SYNTHESIZED = ACLToken(accessor_id=ANONYMOUS, secret_id=ANONYMOUS_SECRET, description="synthesized anonymous token")


class ACLNotFound(PermissionDenied):
    """There is no such token."""

    text = "ACL not found"


class RootDenied(InvalidRequest):
    """The token is C{allow}, C{deny} or C{manage}, which named the root policies in old versions of Consul."""

    text = "Cannot resolve root ACL"


class _CachedToken(Struct, frozen=True, gc=False):
    """
    @ivar until: when it expires, in ns since 1970.
    @ivar policy_version: how often policies and roles had changed when it was resolved.
    """

    authorizer: TokenAuthorizer
    until: int | None
    policy_version: int


def require_initial_objects(store: Store) -> None:
    """@raise NotYetWritten: the first leader still writes the initial ACL objects. The anonymous token comes last."""
    if ANONYMOUS_SECRET not in store.tables.acl.tokens.rows:
        raise NotYetWritten()


def has_replicated_policies(store: Store) -> bool:
    """Whether a secondary datacenter has copied all policies at least once. The management policy comes last."""
    return _MANAGEMENT_KEY in store.tables.acl.policies.rows


def has_replicated_tokens(store: Store) -> bool:
    """
    Whether it has copied all tokens and policies at least once. The anonymous token comes last. If that is the only
    one, the datacenter has created it while it ran alone: a copy has the replication token too.
    """
    tokens = store.tables.acl.tokens.rows
    return ANONYMOUS_SECRET in tokens and len(tokens) > 1 and has_replicated_policies(store)


def _has_only_initial_tokens(server: ServerContext) -> bool:
    """Return whether a datacenter ran alone with a management token, has accepted its primary, but cannot copy yet."""
    store = server.store
    return (
        len(store.tables.acl.tokens.rows) == 2 and bool(store.acl_tokens.bootstrap_index) and not server.acl.has_tokens
    )


def primary_tokens_in_use(server: ServerContext) -> PrimaryTokenCache | None:
    """The cache of the primary's tokens; None if this server does not use it, since its state has the tokens."""
    if not server.primary or (server.acl.replicates_tokens and has_replicated_tokens(server.store)):
        return None
    return server.acl.primary_tokens


def is_in_replica(server: ServerContext, secret: str) -> bool:
    """
    Return whether a secret is looked up in this datacenter's replicated tokens, instead of in the primary. A server
    that has not caught up cannot know, and must leave the request to its leader.
    """
    if not server.status.caught_up or not server.primary:
        return True
    if has_replicated_tokens(server.store):
        return (
            not _has_only_initial_tokens(server) or (secret or ANONYMOUS_SECRET) in server.store.tables.acl.tokens.rows
        )
    token = server.store.tables.acl.tokens.rows.get(secret)
    return token is not None and token.local


def is_own_token(server: ServerContext, secret: str) -> bool:
    """
    In a datacenter that does not replicate tokens: return whether its state decides about a secret all the same, since
    it was its own primary and does not follow the new one yet. A server that is starting cannot know that.
    """
    if server.acl.awaits_role():
        return True
    return server.acl.keeps_own_tokens() and (secret or ANONYMOUS_SECRET) in server.store.tables.acl.tokens.rows


def may_have_leaked(store: Store, token: ACLToken) -> bool:
    """Return whether a token, or the auth method of its login, is older than the last replacement of secrets."""
    if precedes_replacement(store, token.create_index, token.accessor_id) or is_late_copy(store, token):
        return True
    method = store.acl_logins.method(token.auth_method)[1] if token.auth_method else None
    return method is not None and precedes_replacement(store, method.modify_index)


class StateTokenResolver:
    """
    A L{txconsul.door.authorizer.TokenResolver} that reads this server's state.

    @param node: the name of this server's node.
    @param default: whether something is allowed that no rule matches.
    @param initial: the initial management token of a new cluster, which the leader is about to write.
    @param is_primary: whether this is the primary datacenter; only that one is bootstrapped.
    @param key_lists: see L{TokenAuthorizer}.
    @param wall_ns: the time of day, in ns since 1970.
    @param caught_up: whether the state may be read; see L{txconsul.door.door_context.AgentStatus}.
    @param is_leader: whether this server leads, and so has every token.
    @param arrival: waits for a token that only the leader has; see L{NewTokens}.
    @param seconds: monotonic, for the metrics.
    """

    def __init__(
        self,
        store: Store,
        datacenter: str,
        node: str,
        wall_ns: Callable[[], int],
        *,
        default: bool,
        key_lists: bool = False,
        initial: str = "",
        is_primary: bool = True,
        caught_up: Callable[[], bool],
        is_leader: Callable[[], bool],
        arrival: Callable[[str], Deferred[None] | None] = lambda secret: None,
        seconds: Callable[[], float] = lambda: 0.0,
        metrics: Metrics | None = None,
        budget: Budget | None = None,
    ) -> None:
        self._store = store
        self._datacenter = datacenter
        self._node = node
        self._recovery = ""
        self._wall_ns = wall_ns
        self._default = default
        self._key_lists = key_lists
        self._initial = initial
        self._is_primary = is_primary
        self._caught_up = caught_up
        self._is_leader = is_leader
        self._arrival = arrival
        self._seconds = seconds
        self._resolve_timer = (metrics or Metrics()).sample("acl.ResolveToken")
        self._cache: SizedCache[str, _CachedToken] = SizedCache("acl_tokens", budget or Budget())
        self._decisions = AuthorizerCache(self._cache)
        self._policy_version = 0
        self._followed_table: object = None
        self._watch_acl_tables()

    def authorizer(self, token: str) -> Authorizer:
        cached = self._cache.get(token)
        if cached is None or cached.policy_version != self._policy_version:
            started = self._seconds()
            cached = self._resolve(token)
            self._resolve_timer.add((self._seconds() - started) * 1000)
        else:
            self._cache.hits += 1
        if cached.until is not None and cached.until <= self._wall_ns():
            raise ACLNotFound()
        return cached.authorizer

    def accessor_of(self, token: str) -> str | None:
        stored = self._store.tables.acl.tokens.rows.get(token)
        if stored is not None:
            until = stored.expiration_time
            return "" if until and expires(stored) and unpack_time(until) <= self._wall_ns() else stored.accessor_id
        if same_secret(self._recovery, token):
            return self.authorizer(token).accessor
        return "" if self._is_leader() else None

    def recover_with(self, token: str) -> None:
        self._recovery = token
        self._cache.clear()

    def _resolve(self, presented: str) -> _CachedToken:
        self._cache.pop(presented)
        if same_secret(self._recovery, presented):
            cached = _CachedToken(recovery_authorizer(self._node, presented), None, self._policy_version)
            self._cache.put(presented, cached, TOKEN_BYTES)
            return cached
        if not self._caught_up():
            raise NotCaughtUp()
        secret = presented or ANONYMOUS_SECRET
        token = self._store.tables.acl.tokens.rows.get(secret)
        if same_secret(self._initial, secret) and (token is None or self._is_primary):
            require_initial_objects(self._store)
        if token is None and secret != ANONYMOUS_SECRET:
            if secret in ROOT_SECRETS:
                raise RootDenied()
            needs_bootstrap = self._is_primary and not self._store.acl_tokens.bootstrap_index
            text = _NOT_BOOTSTRAPPED if needs_bootstrap else None
            arrival = self._arrival(secret)
            if arrival is None:
                raise ACLNotFound(text)
            raise TokenUnresolved(arrival.addErrback(lambda _: Failure(ACLNotFound(text))))
        effective = token or _SYNTHESIZED
        policies = tuple(policies_of(effective, self._role_by_id, self._policy_by_id, self._datacenter))
        decision = self._decisions.of(policies, default=self._default)
        if decision.may("write", "acl") and may_have_leaked(self._store, effective):
            if secret != ANONYMOUS_SECRET:
                raise ACLNotFound(_MAY_HAVE_LEAKED.format(effective.accessor_id))
            decision = self._decisions.of((), default=False)  # no refusal, since some requests need no permission
        until = unpack_time(effective.expiration_time) if effective.expiration_time and expires(effective) else None
        cached = _CachedToken(
            TokenAuthorizer(
                effective.accessor_id,
                decision,
                secret=presented,
                description=effective.description,
                name=effective.name,
                auth_method=effective.auth_method,
                key_lists=self._key_lists,
            ),
            until,
            self._policy_version,
        )
        self._cache.put(presented, cached, TOKEN_BYTES)
        return cached

    def _role_by_id(self, id: str) -> ACLRole | None:
        return self._store.tables.acl.roles.rows.get(digits(id))

    def _policy_by_id(self, id: str) -> ACLPolicy | None:
        return self._store.tables.acl.policies.rows.get(digits(id))

    def move(self, secret: str, before: ACLToken | None, after: ACLToken | None) -> None:
        """Drop a token that was changed or deleted; see L{txconsul.state.db.table.TableFollower}."""
        self._cache.pop(secret)
        if secret == ANONYMOUS_SECRET:
            self._cache.pop("")

    def _watch_acl_tables(self) -> None:
        tokens = self._store.tables.acl.tokens
        if tokens is not self._followed_table:  # at the start, and after a restore
            self._followed_table = tokens
            self._cache.clear()
            tokens.follow(self)
        self._store.derived.wait((table("acl-policies"), table("acl-roles"), CLUSTER_WATCH), self._on_policy_change)

    def _on_policy_change(self) -> None:
        """Invalidate all cached tokens, since a changed policy or role, or a replacement, may affect any of them."""
        self._policy_version += 1
        self._watch_acl_tables()


class NewTokens:
    """
    Waits for tokens that the leader has, but that are not in this server's state yet.

    A follower learns up to a tenth of a second later than the leader that an entry is committed. Clients use a new
    token at once, and at any agent.
    """

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._waiting: dict[str, list[Deferred[None]]] = {}

    def arrival(self, secret: str) -> Deferred[None] | None:
        """
        Wait for a token that the leader may have. Concurrent requests with the same secret share one call.

        @return: fires when the token is in this server's state, and fails if the leader does not have it or cannot be
            reached. None if this is the leader, or none is known.
        """
        status = self._server.status
        if status.is_leader or not status.leader_known:
            return None
        waiter: Deferred[None] = Deferred()
        if secret in self._waiting:
            self._waiting[secret].append(waiter)
        else:
            self._waiting[secret] = [waiter]
            arrival = Deferred.fromCoroutine(self._wait_for_token(secret))
            arrival.addTimeout(self._server.hold_timeout, self._server.clock).addBoth(self._notify_waiters, secret)
        return waiter

    async def _wait_for_token(self, secret: str) -> None:
        server = self._server
        assert server.forwarder is not None  # there is another server
        request = ACLTokenGetRequest(datacenter=server.status.datacenter, token_id=secret, token_id_type=BY_SECRET)
        await server.forwarder.send(NextHop.LEADER, "ACL.TokenRead", request, Context(token=secret, source="acl"))
        while secret not in server.store.tables.acl.tokens.rows:
            await server.next_change(_TOKENS)

    def _notify_waiters(self, result: object, secret: str) -> None:
        for waiter in self._waiting.pop(secret):
            waiter.callback(result)  # type: ignore[arg-type]
        if isinstance(result, Failure):
            drop_frames(result)
