"""
The stored permissions of the tokens that the agent, its services and its callers use, by a hash of the secret.

They continue the cache of L{RemoteTokenResolver<txconsul.agent.tokens.remote_token_resolver.RemoteTokenResolver>}
after a restart, so they exist only if C{acl.down_policy} extends that cache.

A token that is still in use counts as confirmed at each contact. Any other ages from its last resolution, unless
L{FormerTokens} deletes it.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import msgspec
from msgspec.structs import asdict
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.files import decode_value
from txconsul.agent.stored.item_records import StoredItem
from txconsul.agent.stored.items import StoredItems, secret_hash
from txconsul.agent.stored.owners import TOKENS_MAX, ItemOwners
from txconsul.agent.stored.unconfirmed import TRY_SECONDS, UnconfirmedItems
from txconsul.agent.tokens.former_tokens import TOKEN_KIND, FormerTokens
from txconsul.basics.event_source import EventSource
from txconsul.basics.steps import Steps

#: The least seconds between two rounds of L{StoredTokens.to_verify}. They follow the checks of the cluster, which come
#: every five minutes, and also whenever a server joins.
VERIFY_SECONDS = 240.0
#: A round leaves out the tokens that a server has sent within so many seconds.
FRESH_SECONDS = 60.0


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
    @ivar on_refused: its listeners delete what else is stored for a token.
    @ivar on_used: called when stored permissions apply, since no server has resolved a token.
    @ivar on_checked: see L{StoredItems}.
    """

    def __init__(
        self,
        stored: StoredItems,
        owners: ItemOwners,
        former_tokens: FormerTokens,
        unconfirmed: UnconfirmedItems,
        clock: IReactorTime,
    ) -> None:
        self.cached: Callable[[str], TokenPermissions | None] = lambda secret: None
        self.on_refused: EventSource[[str], Deferred[None]] = EventSource()
        self.on_used: Callable[[], object] = lambda: None
        self.on_checked = stored.on_checked
        self.clock = clock
        self._former_tokens = former_tokens
        self._stored = stored
        self._owners = owners
        self._unconfirmed = unconfirmed
        self._agent_tokens: set[str] = set()
        #: The keys of the items whose new content must not apply yet.
        self._saving: set[str] = set()
        #: The keys of dropped items. The resolver may still have them, but only current ones are stored again.
        self._dropped: set[str] = set()
        #: The secrets of the stored tokens that were presented since the start.
        self._secrets: set[str] = set()
        self._verified_at = -inf
        stored.on_dropped(TOKEN_KIND, lambda item: self._dropped.add(item.key))
        owners.listen(self._store_cached)
        stored.listen_for_removals(owners.call_listeners)  # their tokens may be former ones now
        stored.on_checked.listen(former_tokens.delete_unneeded)
        stored.on_checked.listen(self._confirm_current)

    @property
    def seconds_to_try(self) -> float:
        """For how much longer after the start no stored permissions are used, even if requests fail at once."""
        return TRY_SECONDS - self._unconfirmed.uptime

    def has(self, secret: str) -> bool:
        """Whether a token is stored."""
        return self._stored.get(TOKEN_KIND, secret_hash(secret)) is not None

    def has_files(self, secret: str) -> bool:
        """Whether a token is stored, or was so as a former token, whose certificates and responses stay."""
        return self.has(secret) or self._former_tokens.was_deleted(secret)

    def lacks(self, secret: str) -> bool:
        """Whether a token is not stored. The anonymous one is not needed."""
        return bool(secret) and not self.has(secret)

    def has_expired(self, secret: str, now: int) -> bool:
        """Whether a stored token has ended. @param now: in ns since 1970."""
        item = self._stored.get(TOKEN_KIND, secret_hash(secret))
        try:
            end = None if item is None else decode_value(item.data, TokenPermissions).expires_at
        except ValueError:
            return True
        return end is not None and end <= now

    def note_use(self, secret: str) -> None:
        """Record that a request has presented a token that is not cached, or that a registration has lost."""
        if self.has(secret):
            self._secrets.add(secret)
        self._former_tokens.note_use(secret)

    def use(self, secret: str) -> TokenPermissions | None:
        """Return the stored permissions of a token, and report that the agent runs on them."""
        key = secret_hash(secret)
        item = self._stored.get(TOKEN_KIND, key)
        if item is None or key in self._saving:
            return None
        try:
            permissions = decode_value(item.data, TokenPermissions)
        except ValueError as error:
            self._stored.drop_damaged(TOKEN_KIND, key, error)
            return None
        self._stored.set_in_use(TOKEN_KIND, key, True)
        self.on_used()
        return permissions

    async def save(self, secret: str, permissions: TokenPermissions) -> None:
        """Store the permissions that a server has sent, if the token is to be stored. Apply them only afterwards."""
        self._delete_replaced()
        self._saving.add(key := secret_hash(secret))
        try:
            was_stored, written = self.has(secret), self._put(secret, permissions, from_server=True)
            self._stored.set_outdated(TOKEN_KIND, key)
            if not was_stored and self.has(secret):  # its certificates may have been deleted with it
                self._owners.call_listeners()
            await written
        finally:
            self._saving.discard(key)

    def delete(self, secret: str) -> Deferred[None]:
        """Delete a token that a server has refused. Apply that only after the Deferred has fired."""
        deleted = [
            self._stored.delete(TOKEN_KIND, secret_hash(secret)),
            *self.on_refused.notify(secret),
        ]
        return DeferredList(deleted, consumeErrors=True).addCallback(lambda _: None)

    def to_verify(self) -> list[str]:
        """
        Return the tokens about which a server is to be asked now. Each contact confirms the token of an idle service,
        but the agent does not resolve that again, and so would never learn of its deletion.
        """
        now, note_seconds = self.clock.seconds(), self._stored.note_seconds
        if self._verified_at > now - min(note_seconds, VERIFY_SECONDS):
            return []
        self._verified_at, since = now, now - min(note_seconds, FRESH_SECONDS)
        known = {*self._secrets, *self._owners.agent_tokens, *self._owners.service_tokens()}
        items = {secret: item for secret in known if (item := self._stored.get(TOKEN_KIND, secret_hash(secret)))}
        self._secrets = set(items)
        return sorted(secret for secret, item in items.items() if secret and item.put_at <= since)

    def _confirm_current(self) -> None:
        current = set(map(secret_hash, self._owners.current_tokens()))
        for key in self._stored.keys(TOKEN_KIND):
            (self._stored.keep_confirmed if key in current else self._stored.set_outdated)(TOKEN_KIND, key)

    def _put(self, secret: str, permissions: TokenPermissions, *, from_server: bool) -> Deferred[None]:
        key = secret_hash(secret)
        item = self._stored.get(TOKEN_KIND, key)
        owners = self._owners_of(secret, item)
        if owners is None:
            return self._stored.delete(TOKEN_KIND, key)
        self._secrets.add(secret)
        try:
            data = msgspec.msgpack.encode(asdict(permissions) | asdict(self._former_tokens.holders(secret, item)))
        except UnicodeError:  # servers accept any bytes
            return self._stored.delete(TOKEN_KIND, key)
        return self._stored.put(TOKEN_KIND, key, data, owners, from_server=from_server)

    def _owners_of(self, secret: str, item: StoredItem | None) -> set[str] | None:
        """
        The services and callers that need a token: empty for the agent, None if it is not to be stored. Those of its
        item still count, since their proxies may not have connected since the restart.
        """
        if secret in self._owners.agent_tokens:
            return set()
        earlier = set() if item is None else set(item.owners)
        present = self._owners.of_token(secret) | {caller.id for caller in self._owners.callers.of_token(secret)}
        return present | set(filter(self._owners.is_owner, earlier)) or earlier or None

    def _store_cached(self) -> Steps[None]:
        """Store the cached tokens that have got an owner after they were resolved, such as a registration's token."""
        in_use, current = set(), self._owners.current_tokens()
        for secret in sorted({*self._owners.agent_tokens, *self._owners.service_tokens()}):
            in_use.add(key := secret_hash(secret))
            item = self._stored.get(TOKEN_KIND, key)
            if item is not None:
                if (owners := self._owners_of(secret, item)) is not None:
                    self._stored.set_owners(TOKEN_KIND, item.key, owners)
                self._former_tokens.update_holders(secret, item)
            elif (secret in current or key not in self._dropped) and (permissions := self._settled(secret)) is not None:
                self._put(secret, permissions, from_server=False)
            yield
        self._dropped &= in_use
        self._limit_per_service(in_use)
        self._former_tokens.request_check()
        for key in set(self._stored.keys(TOKEN_KIND)).difference(map(secret_hash, self._owners.current_tokens())):
            self._stored.set_outdated(TOKEN_KIND, key)

    def _settled(self, secret: str) -> TokenPermissions | None:
        """Return the cached permissions of a token, unless newer ones are being saved."""
        return None if secret_hash(secret) in self._saving else self.cached(secret)

    def _limit_per_service(self, in_use: set[str]) -> None:
        """Delete the oldest tokens of a service that gets a new one again and again."""
        counts: dict[str, int] = {}
        for item in sorted(self._stored.items(TOKEN_KIND), key=lambda item: -item.put_at):
            if item.owners and item.key not in in_use:
                ids = [*filter(self._owners.is_owner, item.owners)] or item.owners  # a caller may have ended
                counts.update({id: counts.get(id, 0) + 1 for id in ids})
                if all(counts[id] > TOKENS_MAX for id in ids):
                    self._stored.delete(TOKEN_KIND, item.key)

    def _delete_replaced(self) -> None:
        """Delete former tokens of the agent. This waits for a server, since the API may set them again until then."""
        tokens = self._owners.agent_tokens
        if tokens != self._agent_tokens:
            self._agent_tokens = tokens
            needed = {secret_hash(secret) for secret in (*tokens, *self._owners.service_tokens())}
            for item in self._stored.items(TOKEN_KIND):
                if not item.owners and item.key not in needed:
                    self._stored.delete(TOKEN_KIND, item.key)


def delete_stored_tokens(stored: StoredItems) -> None:
    """Delete the permissions of all tokens. An agent that does not store them would miss their revocations."""
    for item in stored.items(TOKEN_KIND):
        stored.delete(TOKEN_KIND, item.key)
