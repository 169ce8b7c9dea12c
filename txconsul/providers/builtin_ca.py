"""
The built-in certificate authority. Its private key and root certificate are in the replicated state, as in Consul.

In a secondary datacenter, it has an intermediate certificate, signed by the primary datacenter, and its key.

Every server can sign once it is the leader. The key is also on the servers' disks and in snapshots, so both must be
protected.

Source: Consul's documentation of its built-in certificate authority; log entries written by Consul's leaders.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache, partial
from typing import NamedTuple, cast

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace
from zope.interface import implementer

from txconsul.connect.ca import signing
from txconsul.connect.ca.ca_settings import settings_for, state_id
from txconsul.connect.ca.certificate_parsing import (
    BadCertificate,
    PrivateKey,
    PublicKey,
    read_certificate,
    read_key,
)
from txconsul.connect.ca.intermediate_certificates import check_intermediate
from txconsul.connect.ca.spiffe import AuthorityID, trust_domain
from txconsul.errors import InvalidRequest
from txconsul.interfaces import ICAProvider
from txconsul.language.duration import SECOND
from txconsul.providers.ca_context import CAWorker
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CARequest

#: Size of random serial numbers: RFC 5280 allows 20 bytes, with the first bit clear.
_SERIAL_BYTES = 16
#: The default key, on the curve P-256, signs in less time than the call of a thread takes.
_QUICK_KEY_BITS = 256

_read_key = lru_cache(4)(read_key)
_read_certificate = lru_cache(4)(read_certificate)


def provider_state(configuration: CAConfiguration) -> dict[str, str] | None:
    """
    Return the provider state to store with a configuration: the content of C{test_state}, which clients of the API use
    for tests, or else the present state. The built-in authority needs none itself.
    """
    test_state = (configuration.config or {}).get("test_state")
    if isinstance(test_state, dict):
        return {name: value for name, value in test_state.items() if isinstance(value, str)}
    return configuration.state or None


class NextRoot(NamedTuple):
    """
    A root that is not stored yet, as PEM.

    @ivar cross_signed: its certificate from the present root.
    """

    key: str
    certificate: str
    cross_signed: str

    def __repr__(self) -> str:
        return "<NextRoot>"


@implementer(ICAProvider)
class BuiltinCA:
    """The authority with one configuration. All its state is in the replicated state."""

    def __init__(
        self,
        configuration: CAConfiguration,
        states: Callable[[], Mapping[str, CAConsulProviderState]],
        change: Callable[[CARequest], Awaitable[object]],
        worker: CAWorker,
        entropy: Callable[[int], bytes],
        now: Callable[[], float],
        primary: bool = True,
    ) -> None:
        """
        @param states: returns the replicated state of all authorities, by their IDs.
        @param change: proposes a change of the replicated state.
        @param worker: creates keys and signatures, which can take long.
        @param entropy: returns so many unpredictable bytes.
        @param now: the time of day, in seconds since 1970.
        @param primary: whether this is the primary datacenter, whose authority has the root certificate.
        @raise BadCASettings: the configuration is invalid.
        """
        self._settings = settings = settings_for("consul", configuration.config, primary)
        self._cluster_id = configuration.cluster_id
        self._id = state_id(settings, primary)
        self._primary = primary
        self._states = states
        self._change = change
        self._worker = worker
        self._entropy = entropy
        self._now = now

    async def root(self) -> str:
        state = self._states().get(self._id)
        if state is None:
            state = CAConsulProviderState(id=self._id)
            await self._write(state)
        if state.root_cert:
            return state.root_cert
        settings, key = self._settings, await self._root_key()
        certificate = settings.root_cert or await self._new_root(key)
        if settings.root_cert and read_certificate(settings.root_cert).public_key() != read_key(key).public_key():
            raise InvalidRequest("the root cert is for a different private key")
        await self._write(replace(state, private_key=key, root_cert=certificate))
        return certificate

    def generated_root(self) -> str:
        """Return the stored root certificate, unless an operator has supplied it; otherwise an empty string."""
        state = self._states().get(self._id)
        return "" if state is None or self._settings.root_cert else state.root_cert

    async def next_root(self, begins: float) -> NextRoot:
        """
        Create a root that can replace the present one. Clients of the old root accept it until the old one expires.

        @param begins: the start of its validity, in seconds since 1970.
        """
        old_key, issuer = self._signing_key_and_issuer()
        key = await self._root_key()
        certificate = await self._new_root(key, begins)
        ends = max(issuer.not_valid_after_utc.timestamp(), self._now()) + signing.CROSS_SIGNED_SECONDS
        new, serial = read_certificate(certificate), await self._serial()
        cross_signed = await self._worker.run(signing.cross_sign, new, issuer, old_key, serial, begins, ends - begins)
        return NextRoot(key, certificate, cross_signed)

    async def replace_root(self, root: NextRoot) -> None:
        """Sign under another root from now on. The key of the present one is deleted."""
        await self._write(CAConsulProviderState(id=self._id, private_key=root.key, root_cert=root.certificate))

    async def _root_key(self) -> str:
        """Return the key that an operator has supplied, or else a new one."""
        settings = self._settings
        if settings.private_key:
            return settings.private_key
        _, key = await self._worker.run(
            signing.new_key, settings.private_key_type, settings.private_key_bits, self._entropy
        )
        return key

    async def _new_root(self, pem: str, begins: float | None = None) -> str:
        try:
            key = read_key(pem)
        except BadCertificate as error:
            raise InvalidRequest(f"error generating CA: error parsing private key: {error}") from None
        name = signing.authority_name("consul", self._cluster_id, self._entropy)
        id = AuthorityID(trust_domain(self._cluster_id))
        serial, now = await self._serial(), self._now()
        begins = now if begins is None else begins
        lifetime = now - begins + self._settings.root_cert_ttl / SECOND
        return await self._worker.run(signing.root, key, serial, name, id, begins, lifetime)

    async def sign(self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName) -> str:
        self._signing_key_and_issuer()  # fails before a serial number is used up
        return await self._sign_leaf(request.public_key(), names, await self._serial())

    async def vouch(self, public: PublicKeyTypes, names: x509.SubjectAlternativeName) -> str:
        return await self._sign_leaf(public, names, int.from_bytes(self._entropy(_SERIAL_BYTES), "big"))

    async def _sign_leaf(self, public: PublicKeyTypes, names: x509.SubjectAlternativeName, serial: int) -> str:
        key, issuer = self._signing_key_and_issuer()
        lifetime = self._settings.leaf_cert_ttl / SECOND
        sign = partial(signing.leaf, names, cast("PublicKey", public), issuer, key, serial, self._now(), lifetime)
        pem = sign() if key.key_size == _QUICK_KEY_BITS else await self._worker.run(sign)
        return pem if self._primary else pem + issuer.public_bytes(Encoding.PEM).decode()

    async def cross_sign(self, root: x509.Certificate) -> str:
        key, issuer = self._signing_key_and_issuer()
        serial = await self._serial()
        return await self._worker.run(signing.cross_sign, root, issuer, key, serial, self._now())

    async def sign_intermediate(
        self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName | None
    ) -> str:
        key, issuer = self._signing_key_and_issuer()
        lifetime = self._settings.intermediate_cert_ttl / SECOND
        serial = await self._serial()
        return await self._worker.run(signing.intermediate, request, names, issuer, key, serial, self._now(), lifetime)

    def intermediate(self) -> str:
        state = self._states().get(self._id)
        return "" if state is None else state.intermediate_cert

    async def renew(self, root: str, ask: Callable[[str], Awaitable[str]]) -> str:
        """Replace the signing key. The old key signs until the new one has its certificate."""
        settings = self._settings
        key, key_pem = await self._worker.run(
            signing.new_key, settings.private_key_type, settings.private_key_bits, self._entropy
        )
        name = signing.authority_name("consul", self._cluster_id, self._entropy, primary=False)
        id = AuthorityID(trust_domain(self._cluster_id))
        pem = await ask(await self._worker.run(signing.new_intermediate_request, id, key, name))
        check_intermediate(pem, root, key, id)
        await self._write(
            CAConsulProviderState(id=self._id, private_key=key_pem, root_cert=root, intermediate_cert=pem)
        )
        return pem

    def shares_key_with(self, other: object) -> bool:
        """Return whether another provider has its key in the same row of the state."""
        return isinstance(other, BuiltinCA) and other._id == self._id

    async def forget(self) -> None:
        state = CAConsulProviderState(id=self._id)
        await self._change(CARequest(op="delete-provider-state", provider_state=state))

    def _signing_key_and_issuer(self) -> tuple[PrivateKey, x509.Certificate]:
        state = self._states().get(self._id)
        certificate = "" if state is None else state.root_cert if self._primary else state.intermediate_cert
        if state is None or not (state.private_key and certificate):
            raise InvalidRequest("provider not initialized")
        return _read_key(state.private_key), _read_certificate(certificate)

    async def _serial(self) -> int:
        """The next serial number, unique in the cluster."""
        number = await self._change(CARequest(op="increment-provider-serial"))
        assert isinstance(number, int)
        return number

    async def _write(self, state: CAConsulProviderState) -> None:
        await self._change(CARequest(op="set-provider-state", provider_state=state))
