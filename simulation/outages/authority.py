"""A CA in another service. It signs with an intermediate certificate, as Vault and secondary datacenters do."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from cryptography import x509
from zope.interface import implementer

from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import PrivateKey, read_certificate
from txconsul.connect.ca.spiffe import AuthorityID
from txconsul.interfaces import ICAProviderFactory, IExternalCAProvider
from txconsul.providers.ca_context import CAContext


@implementer(ICAProviderFactory)
class SimulatedCAService:
    """The settings C{Root} and C{Intermediate} name its keys. A new name makes a new certificate."""

    name = "simulated"

    def __init__(self) -> None:
        self._issuers: dict[str, tuple[str, PrivateKey]] = {}

    def validate(self, config: Mapping[str, object], is_primary: bool) -> None:
        """Accept all settings."""

    def provider(self, config: Mapping[str, object], context: CAContext) -> _Provider:
        """Return the provider for a configuration."""
        return _Provider(self._issuers, str(config["Root"]), str(config["Intermediate"]), context)


@implementer(IExternalCAProvider)
class _Provider:
    def __init__(
        self, issuers: dict[str, tuple[str, PrivateKey]], root: str, intermediate: str, context: CAContext
    ) -> None:
        self._issuers, self._root, self._intermediate, self._context = issuers, root, intermediate, context
        self._id = AuthorityID(context.trust_domain)

    def _signed_by(self, name: str) -> tuple[x509.Certificate, PrivateKey, int, float]:
        pem, key = self._issuers[name]
        return read_certificate(pem), key, int.from_bytes(self._context.entropy(16), "big"), self._context.now()

    async def root(self) -> str:
        context = self._context
        if self._root not in self._issuers:
            key, _ = signing.new_key("ec", 256, context.entropy)
            pem = signing.root(key, 1, self._root, self._id, context.now(), context.root_seconds)
            self._issuers[self._root] = pem, key
        return self._issuers[self._root][0]

    async def sign(self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName) -> str:
        return await self.vouch(request.public_key(), names)

    async def vouch(self, public: Any, names: x509.SubjectAlternativeName) -> str:
        pem = signing.leaf(names, public, *self._signed_by(self._intermediate), self._context.leaf_seconds)
        return pem + self.intermediate()

    async def cross_sign(self, root: x509.Certificate) -> str:
        return signing.cross_sign(root, *self._signed_by(self._root))

    async def sign_intermediate(self, request: x509.CertificateSigningRequest, names: Any) -> str:
        return signing.intermediate(request, names, *self._signed_by(self._root), self._context.intermediate_seconds)

    def intermediate(self) -> str:
        return self._issuers[self._intermediate][0] if self._intermediate in self._issuers else ""

    async def renew(self, root: str, ask: Callable[[str], Awaitable[str]]) -> str:
        key, _ = signing.new_key("ec", 256, self._context.entropy)
        pem = await ask(signing.new_intermediate_request(self._id, key, self._intermediate))
        self._issuers[self._intermediate] = pem, key
        return pem

    async def refresh(self) -> None:
        """Do nothing, since all servers share the keys."""

    forget = maintain = refresh
