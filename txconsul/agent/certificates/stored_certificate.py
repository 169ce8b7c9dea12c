"""The agent's own certificate in the data directory, with the settings that it was requested for."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

import msgspec
from msgspec.structs import replace

from txconsul.agent.cache.leaves.leaf_requests import Subject
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.stored.files import decode_value
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.unconfirmed import UnconfirmedItems
from txconsul.records.mesh.certificate_requests import SignedResponse

_KIND = "agent"


class _RequestSettings(msgspec.Struct, frozen=True):
    """
    @ivar names: the DNS names and IP addresses.
    @ivar authorities: a hash of the configured CAs.
    """

    node: str
    names: tuple[str, ...]
    authorities: str


class _StoredResponse(msgspec.Struct, frozen=True):
    settings: _RequestSettings
    signed: SignedResponse | None


class StoredCertificate:
    """
    The stored item of C{auto_encrypt} or C{auto_config}.

    @ivar has_own_file: the certificate is in the file of C{auto_config}, so only the settings are stored here.
    """

    def __init__(
        self, stored: StoredItems, unconfirmed: UnconfirmedItems, tls: InternalTLS, subject: Subject, has_own_file: bool
    ) -> None:
        self.has_own_file = has_own_file
        self.when_loaded = stored.when_loaded
        self._stored = stored
        self._unconfirmed = unconfirmed
        self._tls = tls
        self._subject = subject
        self._requested_with = self._settings()
        #: What was saved last, unless it was deleted.
        self._saved: SignedResponse | None = None
        stored.on_late_contact.listen(self._save_again)
        stored.on_checked.listen(lambda: stored.keep_confirmed(_KIND, ""))

    def _settings(self) -> _RequestSettings:
        subject, authorities = self._subject, "".join(sorted(self._tls.introduction().authorities))
        names = tuple(sorted([*subject.names, *map(str, subject.addresses)]))
        return _RequestSettings(subject.node, names, sha256(authorities.encode()).hexdigest())

    @property
    def is_outdated(self) -> bool:
        """Whether the settings have changed since the certificate was requested."""
        return self._requested_with != self._settings()

    def load(self, from_own_file: SignedResponse | None) -> SignedResponse | None:
        """Return the certificate to start with; None if there is none for this node."""
        item = self._stored.get(_KIND, "")
        if item is None:
            return from_own_file
        try:
            found = decode_value(item.data, _StoredResponse)
        except ValueError as error:
            self.drop_damaged(error)
            return from_own_file
        if found.settings.node != self._subject.node:
            self.delete()
            return from_own_file
        signed = from_own_file if self.has_own_file else found.signed
        self._requested_with, self._saved = found.settings, signed
        configured = self._tls.introduction().authorities
        if signed is not None and configured and found.settings.authorities != self._settings().authorities:
            return replace(signed, manual_ca_roots=configured)  # a CA that the user has removed is not trusted
        return signed

    def report_use(self) -> None:
        """The agent runs with the loaded certificate."""
        self._unconfirmed.add(_KIND, "")

    def note_request(self) -> None:
        """The servers have responded to an initial request, which had the present settings."""
        self._requested_with = self._settings()

    def save(self, signed: SignedResponse, *, from_server: bool) -> None:
        """Store the certificate. @param from_server: a server has just issued or accepted it."""
        self._saved = signed
        data = msgspec.msgpack.encode(_StoredResponse(self._requested_with, None if self.has_own_file else signed))
        self._stored.put(_KIND, "", data, from_server=from_server)

    def _save_again(self) -> None:
        if self._saved is not None:
            self.save(self._saved, from_server=False)

    def delete(self) -> None:
        """Delete the certificate."""
        self._saved = None
        self._stored.delete(_KIND, "")

    def drop_damaged(self, error: object) -> None:
        """Delete the certificate with a warning."""
        self._stored.drop_damaged(_KIND, "", error)

    def on_other_cluster(self, callback: Callable[[], object]) -> None:
        """Call back when the item was deleted with all others, since the servers are not those of before."""
        self._stored.on_dropped(_KIND, lambda item: not self._stored.limits.is_expired() and callback())
