"""The stored leaf certificates of services, gateways and callers, with their keys. Each is for one token."""

from __future__ import annotations

import json

import msgspec
from twisted.internet.defer import Deferred, DeferredList

from txconsul.agent.cache.leaves.leaf_requests import Subject
from txconsul.agent.cache.leaves.trusted_keys import TrustedKeys
from txconsul.agent.stored.files import decode_value
from txconsul.agent.stored.item_records import StoredItem
from txconsul.agent.stored.items import StoredItems, secret_hash
from txconsul.agent.stored.owners import ItemOwners
from txconsul.agent.stored.unconfirmed import UnconfirmedItems
from txconsul.agent.tokens.stored_tokens import StoredTokens
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.records.mesh.certificate_requests import IssuedCert

_KIND = "leaf"


class _StoredLeaf(msgspec.Struct, frozen=True):
    """@ivar signer: the ID of the key that has signed it."""

    issued: IssuedCert
    signer: str

    def is_usable(self, trusted: TrustedKeys, now: float) -> bool:
        issued = self.issued
        return now < unpack_time(issued.valid_before) / SECOND and trusted.covers(self.signer, issued.cert_pem)


class StoredLeaves:
    """
    The files of L{LeafCertificates<txconsul.agent.cache.leaves.leaf_certificates.LeafCertificates>}.

    Each contact confirms a certificate while its token is in use.
    """

    def __init__(
        self, stored: StoredItems, owners: ItemOwners, unconfirmed: UnconfirmedItems, tokens: StoredTokens | None
    ) -> None:
        """
        Follow the agent's contacts and refused tokens, which confirm and delete certificates.

        @param tokens: None if the agent stores none.
        """
        self.when_loaded = stored.when_loaded
        self.listen, self.call_listeners = owners.listen, owners.call_listeners
        self.add_link, self.service_names = owners.add_link, owners.service_names
        self._stored = stored
        self._owners = owners
        self._unconfirmed = unconfirmed
        self._tokens = tokens
        if tokens is not None:
            tokens.on_refused.listen(self._delete_token)
        stored.on_checked.listen(owners.forget_removed)
        stored.on_checked.listen(self._confirm_current)
        stored.on_late_contact.listen(owners.call_listeners)
        stored.on_first_cluster = owners.call_listeners  # those that the servers' root has signed are stored again

    @property
    def is_empty(self) -> bool:
        """Whether no certificate is stored."""
        return not self._stored.items(_KIND)

    @property
    def age(self) -> float | None:
        """Seconds since the last contact with a server; None if there was one since the start."""
        return None if self._stored.has_contact else self._stored.age()

    @property
    def is_too_old(self) -> bool:
        """Whether the last contact with a server was longer ago than the maximum age."""
        return self._stored.limits.is_expired()

    def use(self, subject: Subject, trusted: TrustedKeys, now: float) -> IssuedCert | None:
        """
        Return a stored certificate, if it is valid and its root is trusted, and report that the agent runs on it.

        @param now: seconds since 1970.
        """
        item = self._stored.get(_KIND, _key_of(subject))
        if item is None or (leaf := self._decode(item)) is None or not leaf.is_usable(trusted, now):
            return None
        self._unconfirmed.add(_KIND, item.key)
        for id in item.owners:
            self._owners.add_token(id, subject.token)
        return leaf.issued

    def save(self, subject: Subject, issued: IssuedCert, signer: str, *, is_new: bool, was_stored: bool) -> bool:
        """
        Store a certificate with the permissions of its token, if a local service or a caller needs it.

        @param is_new: a server has just signed it. Otherwise it may have got an owner, or its root has become known.
        @param was_stored: it was stored earlier. Its deletion, for its age or a deleted token, is not undone.
        @return: whether it is stored.
        """
        owners = self._owners_of(subject)
        if not owners and not is_new:
            return False
        key = _key_of(subject)
        item = self._stored.get(_KIND, key)
        if item is None and was_stored and not is_new and not self._is_current(subject.token):
            return False
        earlier_owners = set() if item is None else set(filter(self._owners.is_owner, item.owners))
        owners |= earlier_owners  # a gateway may not have connected since the restart
        if not is_new:
            self._stored.set_owners(_KIND, key, owners)
        data = msgspec.msgpack.encode(_StoredLeaf(issued, signer))
        if owners and (item is None or item.data != data):
            self._stored.put(_KIND, key, data, owners, from_server=is_new)
        if item is None or is_new or owners != earlier_owners:
            for id in owners:
                self._owners.add_token(id, subject.token)
        return bool(owners)

    def _is_current(self, token: str) -> bool:
        return not (self._tokens and self._tokens.lacks(token)) and token in self._owners.current_tokens()

    def _confirm_current(self) -> None:
        current = set(map(secret_hash, self._owners.current_tokens()))
        for key in self._stored.keys(_KIND):
            (self._stored.keep_confirmed if _token_hash_in(key) in current else self._stored.set_outdated)(_KIND, key)

    def _delete_token(self, secret: str) -> Deferred[None]:
        """Delete the certificates for a token that a server has refused."""
        hash = secret_hash(secret)
        keys = [key for key in self._stored.keys(_KIND) if secret and _token_hash_in(key) == hash]
        return DeferredList([self._stored.delete(_KIND, key) for key in keys]).addCallback(lambda _: None)

    def delete(self, subject: Subject) -> None:
        """Delete a certificate, if it is stored."""
        self._stored.delete(_KIND, _key_of(subject))

    def remove_link(self, gateway_id: str, name: str) -> None:
        """Delete a terminating gateway's certificates for a former service, unless another local service needs them."""
        self._owners.remove_link(gateway_id, name)
        key_prefix = f"[{json.dumps(name)},"
        for key in self._stored.keys(_KIND):
            if key.startswith(key_prefix) and (item := self._stored.get(_KIND, key)) is not None:
                if other_owners := item.owners - {gateway_id}:
                    self._stored.set_owners(_KIND, key, other_owners)
                else:
                    self._stored.delete(_KIND, key)

    def delete_unusable(self, trusted: TrustedKeys, now: float) -> None:
        """Delete the certificates that have expired, or whose root is no longer trusted."""
        for item in self._stored.items(_KIND):
            if (leaf := self._decode(item)) is not None and not leaf.is_usable(trusted, now):
                self._stored.delete(_KIND, item.key)

    def _decode(self, item: StoredItem) -> _StoredLeaf | None:
        try:
            return decode_value(item.data, _StoredLeaf)
        except ValueError as error:
            self._stored.drop_damaged(_KIND, item.key, error)
            return None

    def _owners_of(self, subject: Subject) -> set[str]:
        """Return the IDs of the services and callers that need a certificate, including gateways that use its token."""
        owners = self._owners
        if subject.is_mesh_gateway:
            return owners.of_kind("mesh-gateway")
        gateways = owners.of_link(subject.service)
        if gateways and subject.token not in owners.agent_tokens:
            gateways &= owners.of_token(subject.token)
        callers = () if subject.names else owners.callers.of_token(subject.token)
        return owners.of_name(subject.service) | gateways | {one.id for one in callers if one.name == subject.service}


def _key_of(subject: Subject) -> str:
    return json.dumps([subject.service, subject.is_mesh_gateway, subject.names, secret_hash(subject.token)])


def _token_hash_in(key: str) -> str:
    return key.rsplit('"', 2)[-2]
