"""Small plugins, with switches that make them misbehave."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from cryptography import x509
from twisted.internet.defer import Deferred, succeed
from zope.interface import implementer

from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import read_certificate, read_key
from txconsul.connect.ca.spiffe import AuthorityID
from txconsul.door.acl_context import LoginIdentity
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.interfaces import (
    IAuthMethod,
    IAuthMethodFactory,
    ICAProvider,
    ICAProviderFactory,
    IMetricExporter,
    IMetricExporterFactory,
    INetwork,
)
from txconsul.metrics.metrics import Reported
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.ca_context import CAContext
from txconsul.providers.identity_schema import IdentitySchema
from txconsul.records.acl.objects import ACLAuthMethod


def hang(*_: object) -> Deferred[Any]:
    """Never respond."""
    return Deferred()


def crash(*_: object) -> None:
    """Raise an exception with a secret."""
    raise KeyError("hunter2")


async def ignore_cancellation(*_: object) -> None:
    """Never respond, even if the call is cancelled."""
    try:
        await Deferred()
    except Exception:
        await Deferred()


def returning(value: object) -> Callable[..., Awaitable[object]]:
    """Return a method with a fixed result."""

    async def method(*_: object) -> object:
        return value

    return method


@implementer(ICAProvider)
class LabelledCA:
    """Has one key for each C{Label}, stored with its certificate."""

    def __init__(self, label: str, context: CAContext) -> None:
        self._label, self._context = label, context
        self._id = AuthorityID(context.trust_domain)

    def _certificate(self) -> str:
        return (self._context.storage.get(self._label) or "").partition("\0")[2]

    def _issuer(self) -> tuple[x509.Certificate, Any, int, float]:
        key, _, certificate = (self._context.storage.get(self._label) or "").partition("\0")
        if not key:
            raise InvalidRequest("there is no key")
        return read_certificate(certificate), read_key(key), self._serial(), self._context.now()

    def _serial(self) -> int:
        return int.from_bytes(self._context.entropy(16), "big")

    async def root(self) -> str:
        context = self._context
        if not self._certificate():
            key, pem = await context.worker.run(signing.new_key, "ec", 256, context.entropy)
            root = signing.root(key, self._serial(), self._label, self._id, context.now() - 60, context.root_seconds)
            await context.storage.put(self._label, f"{pem}\0{root}")
        return self._certificate()

    async def sign(self, request: x509.CertificateSigningRequest, names: x509.SubjectAlternativeName) -> str:
        return await LabelledCA.vouch(self, request.public_key(), names)

    async def vouch(self, public: Any, names: x509.SubjectAlternativeName) -> str:
        return signing.leaf(names, public, *self._issuer(), self._context.leaf_seconds) + self.intermediate()

    async def cross_sign(self, root: x509.Certificate) -> str:
        return signing.cross_sign(root, *self._issuer())

    async def sign_intermediate(self, request: x509.CertificateSigningRequest, names: Any) -> str:
        return signing.intermediate(request, names, *self._issuer(), self._context.intermediate_seconds)

    def intermediate(self) -> str:
        return "" if self._context.is_primary else self._certificate()

    async def renew(self, root: str, ask: Callable[[str], Awaitable[str]]) -> str:
        key, pem = signing.new_key("ec", 256, self._context.entropy)
        certificate = await ask(signing.new_intermediate_request(self._id, key, self._context.datacenter))
        await self._context.storage.put(self._label, f"{pem}\0{certificate}")
        return certificate

    async def forget(self) -> None:
        await self._context.storage.delete(self._label)


@implementer(ICAProviderFactory)
class LabelledCAFactory:
    """@ivar faults: methods that replace those of the providers, by name."""

    name = "labelled"

    def __init__(self) -> None:
        self.faults: dict[str, Any] = {}

    def validate(self, config: Mapping[str, object], is_primary: bool) -> None:
        if not isinstance(config.get("Label"), str):
            raise ValueError("Label is missing")

    def provider(self, config: Mapping[str, Any], context: CAContext) -> LabelledCA:
        provider = LabelledCA(config["Label"], context)
        vars(provider).update(self.faults)
        return provider


@implementer(IAuthMethod)
class PasswordMethod:
    """Accepts C{NAME:PASSWORD}."""

    fields = {"user.name": str, "user.groups": list[str], "extra": dict[str, str]}
    variables = ["user.name", "extra.team"]

    def __init__(self, passwords: Mapping[str, str]) -> None:
        self._passwords = passwords

    async def check(self) -> None:
        pass

    async def identify(self, token: str) -> dict[str, object]:
        name, _, password = token.partition(":")
        if self._passwords.get(name) != password:
            raise PermissionDenied()
        return {"user.name": name, "user.groups": ["admins"] if name == "ada" else [], "extra": {"team": "db"}}


@implementer(IAuthMethodFactory)
class PasswordFactory:
    """@ivar faults: attributes that replace those of new methods, by name."""

    name = "password"

    def __init__(self) -> None:
        self.faults: dict[str, Any] = {}

    def method(self, config: Mapping[str, Any], context: AuthMethodContext) -> PasswordMethod:
        if "Passwords" not in config:
            raise ValueError("Passwords is missing")
        method = PasswordMethod(config["Passwords"])
        vars(method).update(self.faults)
        return method


@implementer(IMetricExporter)
class ListExporter:
    """Appends each interval to a list."""

    def __init__(self, intervals: list[Sequence[Reported]]) -> None:
        self._intervals = intervals

    async def connect(self) -> None:
        pass

    async def send(self, metrics: Sequence[Reported]) -> None:
        self._intervals.append(metrics)

    def close(self) -> None:
        pass


@implementer(IMetricExporterFactory)
class ListFactory:
    """@param faults: methods that replace those of the exporters."""

    def __init__(self, name: str = "list", **faults: Any) -> None:
        self.name, self._faults = name, faults
        self.intervals: list[Sequence[Reported]] = []

    def exporter(self, options: Mapping[str, str], network: INetwork) -> ListExporter:
        if options.keys() - {"url"}:
            raise ValueError("the only option is url")
        exporter = ListExporter(self.intervals)
        vars(exporter).update(self._faults)
        return exporter


def account(name: str) -> LoginIdentity:
    """The identity of a service account."""
    names = ["serviceaccount.name", "serviceaccount.namespace"]
    return IdentitySchema(dict.fromkeys(names, str), names[:1]).identity(
        dict(zip(names, (name, "default"), strict=True))
    )


class Believing:
    """An auth method that accepts any identity."""

    async def validate_type(self, name: str) -> None:
        """There is one type."""
        if name != "word":
            raise InvalidRequest("Type should be one of: [word]")

    def check(self, method: ACLAuthMethod) -> Deferred[None]:
        """Accept a method without configuration."""
        if method.config:
            raise InvalidRequest("nothing is to be configured")
        return succeed(None)

    async def empty_identity(self, method: ACLAuthMethod) -> LoginIdentity:
        """Without a name."""
        return account("")

    def identify(self, method: ACLAuthMethod, bearer_token: str) -> Deferred[LoginIdentity]:
        """Accept the bearer token as the name."""
        return succeed(account(bearer_token))
