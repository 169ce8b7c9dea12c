"""
The certificate authority in two PKI secrets engines of Vault. No private key leaves Vault.

The engine at C{RootPKIPath} has the root, and signs intermediate certificates. That at C{IntermediatePKIPath} has the
intermediate certificate of one datacenter as its default issuer, and signs leaf certificates. Consul's leaders use both
in the same way, so either can continue the other's work.

In the second engine, txconsul writes its roles, raises C{max_lease_ttl} to C{IntermediateCertTTL}, and turns on the
automatic removal of expired issuers.

A request to Vault ends after 10 seconds, or after L{KEY_SECONDS} if it makes a key.

Source: Consul's documentation of Vault as its certificate authority, with the policies that it needs; Vault's
documentation of the PKI secrets engine.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID
from twisted.internet.task import deferLater
from twisted.logger import Logger
from zope.interface import implementer

from txconsul.basics.backoff import Backoff
from txconsul.connect.ca.certificate_parsing import extension, read_certificate, read_request, uris_of
from txconsul.connect.ca.intermediate_certificates import check_intermediate
from txconsul.connect.ca.signing import authority_name
from txconsul.connect.ca.spiffe import AuthorityID
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.interfaces import IExternalCAProvider
from txconsul.providers.ca_context import CAContext
from txconsul.providers.vault.client import REQUEST_SECONDS, VaultRefused, decode
from txconsul.providers.vault.session import session_for
from txconsul.providers.vault.settings import Mount, read_settings

#: The role for leaf certificates. Consul's role C{leaf-cert} takes the names from the request, which a client wrote.
ROLE = "txconsul-leaf"
#: The role that takes them from a request that has exactly the right ones. Only there does Vault accept an underscore.
CSR_ROLE = "txconsul-leaf-csr"
_ROLE_SETTINGS = {
    "allow_any_name": True,
    "allowed_uri_sans": "spiffe://*",
    "enforce_hostnames": False,
    "key_type": "any",
    "no_store": True,
    "require_cn": False,
    "use_csr_common_name": False,
}
#: The description of the engines that Consul or txconsul has mounted.
_DESCRIPTION = "{} CA backend for Consul Connect"
#: Seconds for a request that makes a key; one for RSA takes long.
KEY_SECONDS = 25.0
#: A shortened leaf certificate ends so many seconds before its issuer, since Vault's clock may be ahead.
ISSUER_MARGIN_SECONDS = 300
#: The pauses after failed renewals of the token.
RETRY = Backoff(1.0, 60.0)

_log = Logger("txconsul.vault")


class _Response[T](msgspec.Struct):
    data: T


class _Signed(msgspec.Struct):
    certificate: str
    issuing_ca: str


class _NewKey(msgspec.Struct):
    csr: str
    key_id: str


class _Imported(msgspec.Struct):
    """@ivar mapping: the IDs of issuers, each with that of its key."""

    mapping: dict[str, str]


class _Issuer(msgspec.Struct):
    certificate: str
    key_id: str


class _Lifetimes(msgspec.Struct):
    max_lease_ttl: int


class _Engine(msgspec.Struct):
    description: str
    config: _Lifetimes


@implementer(IExternalCAProvider)
class VaultCA:
    """The authority with one configuration."""

    def __init__(self, config: Mapping[str, object], context: CAContext) -> None:
        try:
            self._settings = settings = read_settings(config, context.is_primary, context.environment)
        except ValueError as error:  # the environment has a part in the settings
            raise InvalidRequest(str(error)) from None
        self._root, self._signer = settings.root, settings.intermediate
        self._context = context
        self._id = AuthorityID(context.trust_domain)
        self._session = session_for(settings.connection, context)
        self._intermediate = ""

    # ---- the root ----

    async def root(self) -> str:
        """Return the root certificate, created if needed. If another authority has signed it, its chain follows."""
        lifetime = _duration(self._context.root_seconds)
        pem = await self._certificate_of(self._root)
        if pem is None:
            await self._mount(self._root, "root", default_lease_ttl=lifetime, max_lease_ttl=lifetime)
        if not pem:
            document = {**self._new_key(), "ttl": lifetime}
            signed = await self._call(_Signed, "POST", self._root, "root/generate/internal", document, KEY_SECONDS)
            return signed.certificate
        chain = await self._request("GET", self._root, "ca_chain")
        return chain.decode("latin-1") or pem

    async def cross_sign(self, root: x509.Certificate) -> str:
        document = {"certificate": _pem(root)}
        return (await self._call(_Signed, "POST", self._root, "root/sign-self-issued", document)).certificate

    async def sign_intermediate(
        self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName | None
    ) -> str:
        requested = request.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        document = {
            "csr": _pem(request),
            "common_name": str(requested[0].value) if requested else self._new_name(primary=False),
            "exclude_cn_from_sans": True,
            "max_path_length": 0,
            "ttl": _duration(self._context.intermediate_seconds),
            **_name_fields(names or x509.SubjectAlternativeName([])),
        }
        return (await self._call(_Signed, "POST", self._root, "root/sign-intermediate", document)).certificate

    # ---- leaf certificates ----

    async def sign(self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName) -> str:
        """Sign a leaf certificate. It is shortened if Vault refuses that it outlasts the intermediate certificate."""
        try:
            return await self._sign(request, names, self._context.leaf_seconds)
        except VaultRefused as error:
            if "beyond the expiration" not in str(error) or not (pem := await self._certificate_of(self._signer)):
                raise
            left = read_certificate(pem).not_valid_after_utc.timestamp() - self._context.now() - ISSUER_MARGIN_SECONDS
            if left < 1:
                raise
        return await self._sign(request, names, min(left, self._context.leaf_seconds))  # the issuer may be a new one

    async def _sign(
        self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName, seconds: float
    ) -> str:
        document = {"csr": _pem(request), "ttl": _duration(seconds), **_name_fields(names)}
        has_underscore = any("_" in host for host in names.get_values_for_type(x509.DNSName))
        from_request = has_underscore and set(extension(request, x509.SubjectAlternativeName) or ()) == set(names)
        role = CSR_ROLE if from_request else ROLE
        try:
            signed = await self._call(_Signed, "POST", self._signer, f"sign/{role}", document)
        except VaultRefused as error:
            if "unknown role" not in str(error):
                raise
            await self._request("POST", self._signer, f"roles/{role}", {**_ROLE_SETTINGS, "use_csr_sans": from_request})
            signed = await self._call(_Signed, "POST", self._signer, f"sign/{role}", document)
        return f"{signed.certificate}\n{signed.issuing_ca}\n"

    async def vouch(self, public: PublicKeyTypes, names: x509.SubjectAlternativeName) -> str:
        raise InvalidRequest("Vault signs a key only with a certificate signing request")

    # ---- the intermediate certificate ----

    async def refresh(self) -> None:
        self._intermediate = await self._certificate_of(self._signer) or ""

    def intermediate(self) -> str:
        return self._intermediate

    async def renew(self, root: str, ask: Callable[[str], Awaitable[str]]) -> str:
        """Add an issuer with a new key. The old one signs until the new one is the default, and is then deleted."""
        if await self._certificate_of(self._signer) is None:
            await self._mount(self._signer, "intermediate", max_lease_ttl=_duration(self._context.intermediate_seconds))
        # Before version 1.11, Vault fails here; there, a new key would replace the one in use.
        issuers = await self._call(dict[str, object], "GET", self._signer, "config/issuers")
        path = "intermediate/generate/internal"
        key = await self._call(_NewKey, "POST", self._signer, path, self._new_key(), KEY_SECONDS)
        try:
            pem = _pem(read_certificate(await ask(key.csr)))
            check_intermediate(pem, root, read_request(key.csr).public_key(), self._id)
        except Exception:
            with _optional("delete an unused key"):
                await self._request("DELETE", self._signer, f"key/{key.key_id}")
            raise
        imported = await self._call(_Imported, "POST", self._signer, "intermediate/set-signed", {"certificate": pem})
        issuer = next((issuer for issuer, key_id in imported.mapping.items() if key_id == key.key_id), None)
        if issuer is None:
            raise InvalidRequest("Vault has not imported the intermediate certificate")
        await self._request("POST", self._signer, "config/issuers", {**issuers, "default": issuer})
        self._intermediate = pem
        with _optional("delete the previous issuer"):
            await self._delete_issuer(str(issuers.get("default") or ""))
        with _optional("turn on the removal of expired issuers"):
            await self._request(
                "POST", self._signer, "config/auto-tidy", {"enabled": True, "tidy_expired_issuers": True}
            )
        return pem

    async def _delete_issuer(self, id: str) -> None:
        """Delete an issuer with its key, if it is an intermediate certificate of this cluster."""
        if id:
            issuer = await self._call(_Issuer, "GET", self._signer, f"issuer/{id}")
            certificate = read_certificate(issuer.certificate)
            if str(self._id) in uris_of(certificate) and certificate.issuer != certificate.subject:
                await self._request("DELETE", self._signer, f"issuer/{id}")
                await self._request("DELETE", self._signer, f"key/{issuer.key_id}")

    async def forget(self) -> None:
        """Remove the intermediate engine, unless an operator has mounted it. The root always stays."""
        if (await self._engine(self._signer)).description == _DESCRIPTION.format("intermediate"):
            await self._manage("DELETE", self._signer)

    # ---- while this server leads ----

    async def maintain(self) -> None:
        """Renew the token at half of its lifetime, and keep connections open."""
        if self._settings.unused:
            _log.warn(
                "Settings of the CA provider vault without effect: {names}", names=", ".join(self._settings.unused)
            )
        failures, is_tuned = 0, False
        with self._session.client.keeping_connections():
            while True:
                try:
                    seconds, failures = await self._session.renew(), 0
                    if not is_tuned:
                        await self._tune()
                        is_tuned = True
                except TxconsulError as error:
                    _log.warn("Cannot renew the token for Vault: {error}", error=error)
                    failures += 1
                    seconds = RETRY.pause(failures)
                    self._context.report(error)
                else:
                    self._context.report(None)
                await deferLater(self._context.network.clock, seconds)

    async def _tune(self) -> None:
        """Raise the engine's limit of lifetimes, which would shorten those of leaf certificates."""
        with suppress(VaultRefused):  # it is not mounted yet, or the policy leaves this to the operator
            seconds = self._context.intermediate_seconds
            if (await self._engine(self._signer)).config.max_lease_ttl < seconds:
                await self._manage("POST", self._signer, "/tune", {"max_lease_ttl": _duration(seconds)})

    # ---- requests ----

    def _request(
        self,
        method: str,
        mount: Mount,
        path: str,
        document: Mapping[str, object] | None = None,
        seconds: float = REQUEST_SECONDS,
    ) -> Awaitable[bytes]:
        path = f"{mount.path}/{path}"
        return self._session.request(method, path, document, namespace=mount.namespace, seconds=seconds)

    async def _call[T](
        self,
        kind: type[T],
        method: str,
        mount: Mount,
        path: str,
        document: Mapping[str, object] | None = None,
        seconds: float = REQUEST_SECONDS,
    ) -> T:
        """Send a request to an engine, and return the data of the response."""
        return _data(kind, await self._request(method, mount, path, document, seconds), f"{mount.path}/{path}")

    def _manage(
        self, method: str, mount: Mount, suffix: str = "", document: Mapping[str, object] | None = None
    ) -> Awaitable[bytes]:
        """Send a request about an engine."""
        return self._session.request(method, f"sys/mounts/{mount.path}{suffix}", document, namespace=mount.namespace)

    async def _engine(self, mount: Mount) -> _Engine:
        return _data(_Engine, await self._manage("GET", mount), f"sys/mounts/{mount.path}")

    async def _mount(self, mount: Mount, kind: str, **config: str) -> None:
        await self._manage(
            "POST", mount, "", {"type": "pki", "description": _DESCRIPTION.format(kind), "config": config}
        )
        _log.info("Mounted a PKI secrets engine in Vault path={path}", path=mount.path)

    async def _certificate_of(self, mount: Mount) -> str | None:
        """Return the certificate with which an engine signs: empty if it has none, None if it is not mounted."""
        try:
            pem = (await self._request("GET", mount, "ca/pem")).decode("latin-1")
        except VaultRefused as error:
            if error.code != 404:
                raise
            return None
        if pem and not pem.startswith("-----BEGIN CERTIFICATE"):
            raise InvalidRequest(f"the response to {mount.path}/ca/pem is not one of Vault: it is no certificate")
        return pem

    def _new_name(self, *, primary: bool) -> str:
        return authority_name("vault", self._context.cluster_id, self._context.entropy, primary)

    def _new_key(self) -> dict[str, object]:
        """Return the fields of a request that makes Vault generate an authority's key."""
        return {
            "common_name": self._new_name(primary=self._context.is_primary),
            "uri_sans": [str(self._id)],
            "key_type": self._settings.key_type,
            "key_bits": self._settings.key_bits,
        }


@contextmanager
def _optional(what: str) -> Iterator[None]:
    """Log the failure of a step on which nothing depends."""
    try:
        yield
    except TxconsulError as error:
        _log.warn("Cannot {what} in Vault: {error}", what=what, error=error)


def _data[T](kind: type[T], body: bytes, path: str) -> T:
    response: _Response[T] = decode(_Response[kind], body, path)  # type: ignore[valid-type]
    return response.data


def _name_fields(names: x509.SubjectAlternativeName) -> dict[str, object]:
    """Return the fields of a request for a certificate with these names."""
    hosts = names.get_values_for_type(x509.DNSName)
    if any("," in host for host in hosts):  # Vault takes them only as one string
        raise InvalidRequest("Vault cannot sign a DNS name with a comma")
    return {
        "alt_names": ",".join(hosts),
        "ip_sans": [str(address) for address in names.get_values_for_type(x509.IPAddress)],
        "uri_sans": names.get_values_for_type(x509.UniformResourceIdentifier),
    }


def _pem(signed: x509.Certificate | x509.CertificateSigningRequest) -> str:
    return signed.public_bytes(Encoding.PEM).decode()


def _duration(seconds: float) -> str:
    return f"{int(seconds)}s"
