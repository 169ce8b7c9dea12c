"""
Deletes the stored token that a service was registered with, when the service has got another one. That includes a
deregistered instance's token, if the remaining instances of its name have others.

Such a I{former token} is usually deleted at the servers soon. After a restart the agent knows only its hash, and could
never find that out. So the item of each token names its I{holders}, by which a replacement in a file is noticed too.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec

from txconsul.agent.stored.files import decode_value
from txconsul.agent.stored.item_records import StoredItem
from txconsul.agent.stored.items import StoredItems, secret_hash
from txconsul.agent.stored.owners import ItemOwners
from txconsul.agent.tokens.proxy_tokens import ProxyTokens

#: The kind of the stored items of tokens.
TOKEN_KIND = "token"
#: So many deleted items are remembered. The oldest is forgotten.
_DELETED_MAX = 1000


class TokenHolders(msgspec.Struct, frozen=True):
    """
    The fields of a token's item beside its permissions.

    @ivar registrations: the IDs of the services that are registered with it, or were so and have not used it since.
    @ivar names: the names of those services. A name stays when its instance is deregistered, while it has others.
    @ivar proxies: the IDs of the services whose proxies have last presented it.
    """

    registrations: tuple[str, ...] = ()
    proxies: tuple[str, ...] = ()
    names: tuple[str, ...] = ()


class FormerTokens:
    """Decides after each check of the cluster, so that nothing is deleted in an outage."""

    def __init__(self, stored: StoredItems, owners: ItemOwners, proxies: ProxyTokens) -> None:
        self._stored = stored
        self._owners = owners
        self._proxies = proxies
        #: By the key of each item that was deleted in this run: its former services. A later use restores them.
        self._deleted: dict[str, set[str]] = {}
        #: The keys and the former services for which a check was requested.
        self._requested: set[tuple[str, str]] = set()

    def holders(self, secret: str, item: StoredItem | None) -> TokenHolders:
        """Return the holders of a token, including those that only its item knows from before the start."""
        owners, before = self._owners, _holders_in(item)
        ids = {*owners.registered_with(secret), *owners.former_tokens.get(secret, ()), *before.registrations}
        proxies = self._proxies.proxies_of(secret) | self._awaited_proxies(before)
        registrations = sorted(filter(owners.is_registered, ids))
        names = {*map(owners.name_of, registrations), *filter(owners.of_name, before.names)}
        return TokenHolders(tuple(registrations), tuple(sorted(proxies)), tuple(sorted(names)))

    def update_holders(self, secret: str, item: StoredItem) -> None:
        """Write the present holders into a token's item."""
        self._write_holders(item, self.holders(secret, item))

    def note_use(self, secret: str) -> None:
        """Keep a former token, or store it again, since an application goes on using it."""
        owners, key = self._owners, secret_hash(secret)
        owners.watched_tokens.discard(secret)
        item = self._stored.get(TOKEN_KIND, key)
        if item is None and key not in self._deleted and secret not in owners.former_tokens:
            return
        if self._is_held(secret):  # the request may be that of its holder
            return
        ids = self._deleted.pop(key, set()) | owners.former_tokens.pop(secret, set())
        if item is not None and (lost := self._former_services(item)):
            ids |= lost
            self._write_holders(item, msgspec.structs.replace(_holders_in(item), registrations=(), names=()))
        for id in ids:
            owners.add_token(id, secret)

    def request_check(self) -> None:
        """Have the cluster checked soon, if a stored token has lost a registration since the last call."""
        lost = {(item.key, id) for item in self._stored.items(TOKEN_KIND) for id in self._former_services(item)}
        if lost - self._requested:
            self._stored.ask_server()
        self._requested = lost

    def delete_unneeded(self) -> None:
        """Delete the former tokens that no other service, no proxy and not the agent uses."""
        owners, deleted = self._owners, dict[str, set[str]]()
        secrets = {secret_hash(secret): secret for secret in (*owners.agent_tokens, *owners.service_tokens())}
        for item in self._stored.items(TOKEN_KIND):
            lost, secret = self._former_services(item), secrets.get(item.key)
            if not lost or (secret is not None and self._is_held(secret)) or self._awaited_proxies(_holders_in(item)):
                continue
            # A certificate counts for all instances and sidecars of its service, whichever of them has requested it.
            if not any(map(owners.is_registered, item.owners - owners.of_same_names(lost))):
                self._delete(item.key, lost)
                if secret is not None:
                    deleted[secret] = lost
        if deleted:
            owners.remove_tokens(deleted)
            owners.former_tokens |= deleted
            owners.watched_tokens.update(deleted)

    def was_deleted(self, secret: str) -> bool:
        """Return whether L{delete_unneeded} has deleted a token. Its certificates and responses may still be stored."""
        return secret_hash(secret) in self._deleted

    def _delete(self, key: str, former_services: set[str]) -> None:
        self._stored.delete(TOKEN_KIND, key)
        self._requested -= {(key, id) for id in former_services}
        self._deleted[key] = former_services
        if len(self._deleted) > _DELETED_MAX:
            del self._deleted[next(iter(self._deleted))]

    def _is_held(self, secret: str) -> bool:
        """Return whether a token is that of the agent, of a registration, of a proxy or of a connected caller."""
        owners = self._owners
        if any(caller.users for caller in owners.callers.of_token(secret)):
            return True
        return secret in owners.agent_tokens or bool(owners.registered_with(secret) or self._proxies.proxies_of(secret))

    def _former_services(self, item: StoredItem) -> set[str]:
        """
        Return the IDs of the services that were registered with a stored token, and have another one now. If no
        instance of a name is left of those, the remaining instances take their place.
        """
        owners, holders = self._owners, _holders_in(item)
        ids = set(filter(owners.is_registered, holders.registrations))
        for name in set(holders.names).difference(map(owners.name_of, ids)):
            ids |= owners.of_name(name)
        return {id for id in ids if secret_hash(owners.token_of(id) or "") != item.key}

    def _awaited_proxies(self, holders: TokenHolders) -> set[str]:
        """Return those of a token's proxies that have not presented any token since the start."""
        return {id for id in holders.proxies if self._owners.is_registered(id) and not self._proxies.is_known(id)}

    def _write_holders(self, item: StoredItem, holders: TokenHolders) -> None:
        if holders != _holders_in(item):
            with suppress(ValueError):  # a damaged item is dropped at its use
                fields = decode_value(item.data, dict[str, object]) | msgspec.structs.asdict(holders)
                self._stored.set_data(TOKEN_KIND, item.key, msgspec.msgpack.encode(fields))


def _holders_in(item: StoredItem | None) -> TokenHolders:
    try:
        return TokenHolders() if item is None else decode_value(item.data, TokenHolders)
    except ValueError:
        return TokenHolders()
