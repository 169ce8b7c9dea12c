"""Calls the certificate authority of a plugin, and verifies the certificates that it returns."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from ipaddress import IPv6Address
from itertools import pairwise

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding
from zope.interface import implementer

from txconsul.connect.ca.certificate_parsing import (
    UNREADABLE,
    BadCertificate,
    extension,
    is_authority,
    read_certificate,
    signing_key_id,
)
from txconsul.errors import InvalidRequest
from txconsul.interfaces import ICAProvider, IExternalCAProvider
from txconsul.language.ip_addresses import unmapped
from txconsul.providers.ca_context import CAContext
from txconsul.providers.plugin_calls import PluginCaller

#: The longest time in seconds for one call.
CALL_SECONDS_MAX = 30.0
#: A century: the time limit of a call that runs until it is cancelled.
_FOREVER_SECONDS = 100 * 365 * 86400.0


@implementer(ICAProvider)
class VerifiedCA:
    """
    All its errors are L{TxconsulError<txconsul.errors.TxconsulError>}s. It encodes each certificate again, so that
    nothing else in a plugin's PEM, such as a private key, is published.
    """

    def __init__(self, provider: ICAProvider, caller: PluginCaller, context: CAContext, root: str) -> None:
        """@param root: the PEM of the active root certificate; empty if there is none yet."""
        self._provider = provider
        self._caller = caller
        self._context = context
        self._root = root

    async def root(self) -> str:
        pem = await self._wait("root")
        with self._verifying("root certificate"):
            return _encode([self._read_authority(pem)])

    async def sign(self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName) -> str:
        return self._verify_leaf(await self._wait("sign", request, names), request.public_key(), names)

    async def vouch(self, public: PublicKeyTypes, names: x509.SubjectAlternativeName) -> str:
        return self._verify_leaf(await self._wait("vouch", public, names), public, names)

    async def cross_sign(self, root: x509.Certificate) -> str:
        pem = await self._wait("cross_sign", root)
        with self._verifying("cross-signed certificate"):
            certificate = self._read_authority(pem)
            _require(certificate.public_key() == root.public_key(), "it is for another key")
            _require(certificate.subject == root.subject, "it has another subject")
            _verify_chain([certificate], self._root)
            return _encode([certificate])

    async def sign_intermediate(
        self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName | None
    ) -> str:
        pem = await self._wait("sign_intermediate", request, names)
        with self._verifying("intermediate certificate"):
            certificate = self._read_authority(pem)
            _verify_subject(certificate, request.public_key(), names)
            _verify_chain([certificate], self._root)
            return _encode([certificate])

    def intermediate(self) -> str:
        pem = self._caller.call(self._provider, "intermediate")
        with self._verifying("intermediate certificate"):
            return "" if pem == "" else _encode(_parse(pem)[:1])  # it may have expired

    async def renew(self, root: str, ask: Callable[[str], Awaitable[str]]) -> str:
        pem = await self._wait("renew", root, ask)
        in_use = self.intermediate()
        with self._verifying("intermediate certificate"):
            certificate = self._read_authority(pem)
            _verify_chain([certificate], root)
            _require(_encode([certificate]) == in_use, "intermediate() returns another one")
        return in_use

    async def forget(self) -> None:
        if hasattr(self._provider, "forget"):  # an IPrimaryCAProvider may have no data
            await self._wait("forget")

    def _wait(self, method: str, *arguments: object) -> Awaitable[object]:
        return self._caller.wait(self._context.network.clock, CALL_SECONDS_MAX, self._provider, method, *arguments)

    @contextmanager
    def _verifying(self, kind: str) -> Iterator[None]:
        try:
            yield
        except (BadCertificate, *UNREADABLE) as error:
            raise InvalidRequest(f"{self._caller.label} returned an invalid {kind}: {error}") from None

    def _read_unexpired(self, pem: object) -> list[x509.Certificate]:
        chain, now = _parse(pem), self._context.now()
        _require(all(certificate.not_valid_after_utc.timestamp() > now for certificate in chain), "it has expired")
        return chain

    def _read_authority(self, pem: object) -> x509.Certificate:
        certificate, *others = self._read_unexpired(pem)
        _require(not others, "it is more than one certificate")
        _require(is_authority(certificate), "it is not a CA certificate")
        _require(bool(signing_key_id(certificate)), "it has no subject key identifier")
        return certificate

    def _verify_leaf(self, pem: object, public: PublicKeyTypes, names: x509.SubjectAlternativeName) -> str:
        with self._verifying("certificate"):
            chain = self._read_unexpired(pem)
            _require(not is_authority(chain[0]), "it is a CA certificate")
            _verify_subject(chain[0], public, names)
            _verify_chain(chain, self._root)
            return _encode(chain)


@implementer(IExternalCAProvider)
class VerifiedExternalCA(VerifiedCA):
    """The same for an authority in another service."""

    _provider: IExternalCAProvider

    async def root(self) -> str:
        pem = await self._wait("root")
        with self._verifying("root certificate"):
            first, *issuers = _parse(pem)
            _require(all(map(is_authority, issuers)), "an issuer is not a CA")
            return _encode([self._read_authority(_encode([first])), *issuers])

    async def refresh(self) -> None:
        await self._wait("refresh")

    async def maintain(self) -> None:
        await self._caller.wait(self._context.network.clock, _FOREVER_SECONDS, self._provider, "maintain")


async def current_intermediate(provider: ICAProvider) -> str:
    """The PEM of the intermediate certificate with which a provider signs now; empty if there is none."""
    if isinstance(provider, VerifiedExternalCA):
        await provider.refresh()
    pem: str = provider.intermediate()
    return pem


def _require(condition: bool, problem: str) -> None:
    if not condition:
        raise BadCertificate(problem)


def _parse(pem: object) -> list[x509.Certificate]:
    if not isinstance(pem, str):
        raise BadCertificate(f"expected a str, got {type(pem).__name__}")
    _require("-----BEGIN CERTIFICATE" in pem, "it contains no certificate")
    return x509.load_pem_x509_certificates(pem.encode())


def _encode(chain: list[x509.Certificate]) -> str:
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in chain)


def _verify_subject(
    certificate: x509.Certificate, public: PublicKeyTypes, names: x509.SubjectAlternativeName | None
) -> None:
    _require(certificate.public_key() == public, "it is for another key")
    issued_names = extension(certificate, x509.SubjectAlternativeName)
    _require(_name_set(issued_names) == _name_set(names), "it has other names than those that were asked for")


def _name_set(names: x509.SubjectAlternativeName | None) -> set[x509.GeneralName]:
    """Return the names, with IPv4 addresses for those that are mapped into IPv6: Go's programs sign them like that."""
    return {
        x509.IPAddress(unmapped(name.value)) if isinstance(name.value, IPv6Address) else name for name in names or ()
    }


def _verify_chain(chain: list[x509.Certificate], root: str) -> None:
    try:
        for certificate, issuer in pairwise([*chain, read_certificate(root)]):
            if certificate != issuer:  # a chain may include the root
                _require(is_authority(issuer), "an issuer is not a CA")
                certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, ValueError:
        raise BadCertificate("it is not issued under the active root") from None
