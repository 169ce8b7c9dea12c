"""
The stored permissions of the tokens that the agent and its services use, by a hash of the secret.

They continue the cache of L{RemoteTokenResolver<txconsul.agent.tokens.remote_token_resolver.RemoteTokenResolver>}
after a restart, so they exist only if C{acl.down_policy} extends that cache.

A token that is still in use counts as confirmed at each contact. Any other ages from its last resolution.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import msgspec
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.files import decode_value
from txconsul.agent.stored.item_records import StoredItem
from txconsul.agent.stored.items import StoredItems, secret_hash
from txconsul.agent.stored.owners import TOKENS_MAX, ItemOwners
from txconsul.agent.stored.unconfirmed import TRY_SECONDS, UnconfirmedItems
from txconsul.steps import Steps

_KIND = "token"


class TokenPermissions(msgspec.Struct, frozen=True):
    """
    What an agent needs to know about a token.

    @ivar policies: the names and rules of all policies that apply in this datacenter.
    @ivar expires_at: in ns since 1970.
    """

    accessor: str
    description: str
    policies: tuple[tuple[str, str], ...]
    expires_at: int | None
    name: str = ""
    auth_method: str = ""


class StoredTokens:
    """
    @ivar cached: returns the permissions of a token that the resolver has, unless they may just be changing.
    @ivar on_refused: they delete what else is stored for a token.
    @ivar on_used: called when stored permissions apply, since no server has resolved a token.
    @ivar on_checked: see L{StoredItems}.
    """

    def __init__(
        self, stored: StoredItems, owners: ItemOwners, unconfirmed: UnconfirmedItems, clock: IReactorTime
    ) -> None:
        self.cached: Callable[[str], TokenPermissions | None] = lambda secret: None
        self.on_refused: list[Callable[[str], Deferred[None]]] = []
        self.on_used: Callable[[], object] = lambda: None
        self.on_checked = stored.on_checked
        self.clock = clock
        self._stored = stored
        self._owners = owners
        self._unconfirmed = unconfirmed
        self._agent_tokens: set[str] = set()
        #: The keys of the items whose new content must not apply yet.
        self._saving: set[str] = set()
        #: The keys of dropped items. The resolver may still have them, but only current ones are stored again.
        self._dropped: set[str] = set()
        self._verified_at = -inf
        stored.on_dropped(_KIND, lambda item: self._dropped.add(item.key))
        owners.listen(self._store_cached)
        stored.on_checked.append(self._confirm_current)

    @property
    def seconds_to_try(self) -> float:
        """For how much longer after the start no stored permissions are used, even if requests fail at once."""
        return TRY_SECONDS - self._unconfirmed.uptime

    def has(self, secret: str) -> bool:
        """Whether a token is stored."""
        return self._stored.get(_KIND, secret_hash(secret)) is not None

    def lacks(self, secret: str) -> bool:
        """Whether a token is not stored. The anonymous one is not needed."""
        return bool(secret) and not self.has(secret)

    def has_expired(self, secret: str, now: int) -> bool:
        """Whether a stored token has ended. @param now: in ns since 1970."""
        item = self._stored.get(_KIND, secret_hash(secret))
        try:
            end = None if item is None else decode_value(item.data, TokenPermissions).expires_at
        except ValueError:
            return True
        return end is not None and end <= now

    def use(self, secret: str) -> TokenPermissions | None:
        """Return the stored permissions of a token, and report that the agent runs on them."""
        key = secret_hash(secret)
        item = self._stored.get(_KIND, key)
        if item is None or key in self._saving:
            return None
        try:
            permissions = decode_value(item.data, TokenPermissions)
        except ValueError as error:
            self._stored.drop_damaged(_KIND, key, error)
            return None
        self._stored.set_in_use(_KIND, key, True)
        self.on_used()
        return permissions

    async def save(self, secret: str, permissions: TokenPermissions) -> None:
        """Store the permissions that a server has sent, if the token is to be stored. Apply them only afterwards."""
        self._delete_replaced()
        self._saving.add(key := secret_hash(secret))
        try:
            was_stored, written = self.has(secret), self._put(secret, permissions, from_server=True)
            self._stored.set_outdated(_KIND, key)
            if not was_stored and self.has(secret):  # its certificates may have been deleted with it
                self._owners.call_listeners()
            await written
        finally:
            self._saving.discard(key)

    def delete(self, secret: str) -> Deferred[None]:
        """Delete a token that a server has refused. Apply that only after the Deferred has fired."""
        deleted = [self._stored.delete(_KIND, secret_hash(secret)), *[delete(secret) for delete in self.on_refused]]
        return DeferredList(deleted, consumeErrors=True).addCallback(lambda _: None)

    def to_verify(self) -> list[str]:
        """
        Return the tokens about which a server is to be asked now. Each contact confirms the token of an idle service,
        but the agent does not resolve that again, and so would never learn of its deletion.
        """
        since = self.clock.seconds() - self._stored.note_seconds
        if self._verified_at > since:
            return []
        self._verified_at = self.clock.seconds()
        items = {secret: self._stored.get(_KIND, secret_hash(secret)) for secret in self._owners.current_tokens()}
        return sorted(secret for secret, item in items.items() if secret and item and item.put_at <= since)

    def _confirm_current(self) -> None:
        current = set(map(secret_hash, self._owners.current_tokens()))
        for key in self._stored.keys(_KIND):
            (self._stored.keep_confirmed if key in current else self._stored.set_outdated)(_KIND, key)

    def _put(self, secret: str, permissions: TokenPermissions, *, from_server: bool) -> Deferred[None]:
        key = secret_hash(secret)
        owners = self._owners_of(secret, self._stored.get(_KIND, key))
        if owners is None:
            return self._stored.delete(_KIND, key)
        try:
            data = msgspec.msgpack.encode(permissions)
        except UnicodeError:  # servers accept any bytes
            return self._stored.delete(_KIND, key)
        return self._stored.put(_KIND, key, data, owners, from_server=from_server)

    def _owners_of(self, secret: str, item: StoredItem | None) -> set[str] | None:
        """
        The services that need a token: empty for the agent, None if it is not to be stored. Those of its item still
        count, since their proxies may not have connected since the restart.
        """
        if secret in self._owners.agent_tokens:
            return set()
        earlier = set() if item is None else set(item.owners)
        return self._owners.of_token(secret) | set(filter(self._owners.is_registered, earlier)) or earlier or None

    def _store_cached(self) -> Steps[None]:
        """Store the cached tokens that have got an owner after they were resolved, such as a registration's token."""
        in_use, current = set(), self._owners.current_tokens()
        for secret in sorted({*self._owners.agent_tokens, *self._owners.service_tokens()}):
            in_use.add(key := secret_hash(secret))
            item = self._stored.get(_KIND, key)
            if item is not None:
                if (owners := self._owners_of(secret, item)) is not None:
                    self._stored.set_owners(_KIND, item.key, owners)
            elif (secret in current or key not in self._dropped) and (permissions := self._settled(secret)) is not None:
                self._put(secret, permissions, from_server=False)
            yield
        self._dropped &= in_use
        self._limit_per_service(in_use)
        for key in set(self._stored.keys(_KIND)).difference(map(secret_hash, self._owners.current_tokens())):
            self._stored.set_outdated(_KIND, key)

    def _settled(self, secret: str) -> TokenPermissions | None:
        """Return the cached permissions of a token, unless newer ones are being saved."""
        return None if secret_hash(secret) in self._saving else self.cached(secret)

    def _limit_per_service(self, in_use: set[str]) -> None:
        """Delete the oldest tokens of a service that gets a new one again and again."""
        counts: dict[str, int] = {}
        for item in sorted(self._stored.items(_KIND), key=lambda item: -item.put_at):
            if item.owners and item.key not in in_use:
                counts.update({id: counts.get(id, 0) + 1 for id in item.owners})
                if all(counts[id] > TOKENS_MAX for id in item.owners):
                    self._stored.delete(_KIND, item.key)

    def _delete_replaced(self) -> None:
        """Delete former tokens of the agent. This waits for a server, since the API may set them again until then."""
        tokens = self._owners.agent_tokens
        if tokens != self._agent_tokens:
            self._agent_tokens = tokens
            needed = {secret_hash(secret) for secret in (*tokens, *self._owners.service_tokens())}
            for item in self._stored.items(_KIND):
                if not item.owners and item.key not in needed:
                    self._stored.delete(_KIND, item.key)


def delete_stored_tokens(stored: StoredItems) -> None:
    """Delete the permissions of all tokens. An agent that does not store them would miss their revocations."""
    for item in stored.items(_KIND):
        stored.delete(_KIND, item.key)
