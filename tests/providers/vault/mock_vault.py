"""A small Vault for simulated networks: tokens, logins, and what the provider uses of the PKI secrets engine."""

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from ipaddress import ip_address
from itertools import count
from random import Random
from typing import Any, NamedTuple

from cryptography import x509
from twisted.internet.protocol import Factory, Protocol

from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import read_certificate, read_request
from txconsul.connect.ca.spiffe import AuthorityID
from txconsul.interfaces import INetwork

#: A token that never expires.
ROOT_TOKEN = "hvs.root-secret"


class Refusal(Exception):
    """The arguments are a status and a message."""


class Received(NamedTuple):
    """A request."""

    method: str
    path: str
    document: dict[str, Any]
    headers: dict[str, str]


def refusing(suffix: str, status: int, message: str) -> Any:
    """For L{MockVault.before}."""

    def refuse(request: Received) -> None:
        if request.path.endswith(suffix):
            raise Refusal(status, message)

    return refuse


@dataclass
class Engine:
    """@ivar issuers: certificates by ID. An issuer has the same ID as its key."""

    description: str = ""
    max_lease_ttl: int = 0
    keys: dict[str, Any] = field(default_factory=dict)
    issuers: dict[str, str] = field(default_factory=dict)
    default: str = ""
    roles: set[str] = field(default_factory=set)


class MockVault:
    """
    @ivar tokens: when each expires, and the latest time to which it can be renewed.
    @ivar before: called with each request. It may raise L{Refusal}, or return the bytes of a whole response.
    @ivar delay: returns the seconds for which the response to a request is held back.
    """

    token_seconds, token_seconds_max = 60, 300

    def __init__(self, network: INetwork, now: Callable[[], float]) -> None:
        self.engines: dict[str, Engine] = {}
        self.tokens: dict[str, tuple[float, float]] = {ROOT_TOKEN: (float("inf"), float("inf"))}
        self.received: list[Received] = []
        self.connections = self.open_connections = 0
        self.before: Callable[[Received], bytes | None] = lambda request: None
        self.delay: Callable[[Received], float] = lambda request: 0.0
        self.clock = network.clock
        self._now = now
        self._numbers = count(1)
        self._entropy = Random(1).randbytes
        network.listen("tcp:8200", Factory.forProtocol(lambda: _Connection(self)))

    def new_token(self) -> str:
        """Create a renewable token."""
        token = f"hvs.secret{next(self._numbers)}"
        self.tokens[token] = self._now() + self.token_seconds, self._now() + self.token_seconds_max
        return token

    def requests(self, suffix: str) -> list[Received]:
        """The requests whose paths end like this."""
        return [request for request in self.received if request.path.endswith(suffix)]

    def respond(self, request: Received) -> bytes:
        """Return the whole response."""
        self.received.append(request)
        try:
            if response := self.before(request):
                return response
            status, result = 200, self._serve(request)
        except Refusal as refusal:
            status, result = refusal.args[0], {"errors": [refusal.args[1]]}
        body = (result if isinstance(result, str) else json.dumps(result)).encode()
        return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)

    def _serve(self, request: Received) -> Any:
        method, path, document, headers = request
        if path.endswith("/login"):
            return {"auth": {"client_token": self.new_token(), "lease_duration": self.token_seconds}}
        token, now = headers.get("x-vault-token", ""), self._now()
        ends, latest = self.tokens.get(token, (0, 0))
        if ends <= now:
            raise Refusal(403, "permission denied")
        if path == "auth/token/lookup-self":
            lease = {"ttl": int(min(ends - now, 1e9)), "creation_ttl": self.token_seconds, "renewable": True}
            return {"data": {"id": token, **({"ttl": 0} if token == ROOT_TOKEN else lease)}}
        if path == "auth/token/renew-self":
            self.tokens[token] = ends, _ = min(now + self.token_seconds, latest), latest
            return {"auth": {"client_token": token, "lease_duration": int(ends - now)}}
        if path.startswith("sys/mounts/"):
            return self._manage(method, path.removeprefix("sys/mounts/"), document)
        name, _, path = path.partition("/")
        if name not in self.engines:
            raise Refusal(404, "no handler for route")
        engine = self.engines[name]
        if path in ("ca/pem", "ca_chain"):
            return engine.issuers.get(engine.default, "")
        return {"data": self._use(engine, method, path.split("/"), document)}

    def _manage(self, method: str, path: str, document: dict[str, Any]) -> Any:
        name = path.removesuffix("/tune")
        if (method, path) == ("POST", name):
            self.engines[name] = Engine(document["description"])
            document = document["config"]
        elif name not in self.engines:
            raise Refusal(400, "No secret engine mount")
        engine = self.engines.pop(name) if method == "DELETE" else self.engines[name]
        if method == "POST":
            engine.max_lease_ttl = int(document["max_lease_ttl"][:-1])
        return {"data": {"description": engine.description, "config": {"max_lease_ttl": engine.max_lease_ttl}}}

    def _use(self, engine: Engine, method: str, path: list[str], document: dict[str, Any]) -> Any:
        serial, now, seconds = next(self._numbers), self._now(), int(document.get("ttl", "0s")[:-1])
        issuer_pem = engine.issuers.get(engine.default, "")
        signer = issuer_pem and (read_certificate(issuer_pem), engine.keys[engine.default])
        match path:
            case [kind, "generate", "internal"]:
                id, name, owner = str(serial), document["common_name"], AuthorityID(document["uri_sans"][0][9:])
                key = engine.keys[id] = signing.new_key(document["key_type"], document["key_bits"], self._entropy)[0]
                if kind == "intermediate":
                    return {"csr": signing.new_intermediate_request(owner, key, name), "key_id": id}
                pem = engine.issuers[id] = signing.root(key, serial, name, owner, now, seconds)
                engine.default = id
            case ["intermediate", "set-signed"]:
                public = read_certificate(document["certificate"]).public_key()
                (id,) = [id for id, key in engine.keys.items() if key.public_key() == public]
                engine.issuers[id] = document["certificate"]
                return {"mapping": {id: id}}
            case ["config", _]:
                engine.default = document.get("default", engine.default)
                return {"default": engine.default}
            case ["issuer", id]:
                pem = engine.issuers.pop(id) if method == "DELETE" else engine.issuers[id]
                return {"certificate": pem, "key_id": id}
            case ["key", id]:
                del engine.keys[id]
                return {}
            case ["roles", name]:
                return engine.roles.add(name)
            case ["root", "sign-self-issued"]:
                pem = signing.cross_sign(read_certificate(document["certificate"]), *signer, serial, now)
            case ["root", "sign-intermediate"]:
                request = read_request(document["csr"])
                if any(isinstance(one.value, x509.BasicConstraints) and one.value.ca for one in request.extensions):
                    raise Refusal(400, "refusing to accept CSR with Basic Constraints extension setting isCA=true")
                pem = signing.intermediate(request, _names(document), *signer, serial, now, seconds)
            case ["sign", role]:
                if role not in engine.roles:
                    raise Refusal(400, f"unknown role: {role}")
                if now + seconds > signer[0].not_valid_after_utc.timestamp():
                    raise Refusal(400, "TTL would result in notAfter that is beyond the expiration of the CA")
                public = read_request(document["csr"]).public_key()
                pem = signing.leaf(_names(document), public, *signer, serial, now, seconds)
        return {"certificate": pem.strip(), "issuing_ca": issuer_pem.strip()}


def _names(document: dict[str, Any]) -> x509.SubjectAlternativeName:
    hosts = [x509.DNSName(name) for name in document["alt_names"].split(",") if name]
    addresses = [x509.IPAddress(ip_address(address)) for address in document["ip_sans"]]
    return x509.SubjectAlternativeName([*hosts, *addresses, *map(x509.UniformResourceIdentifier, document["uri_sans"])])


class _Connection(Protocol):
    def __init__(self, vault: MockVault) -> None:
        self._vault = vault
        self._data = b""

    def connectionMade(self) -> None:
        self._vault.connections += 1
        self._vault.open_connections += 1

    def connectionLost(self, reason: object = None) -> None:
        self._vault.open_connections -= 1

    def dataReceived(self, data: bytes) -> None:
        self._data += data
        head, separator, body = self._data.decode().partition("\r\n\r\n")
        first, *lines = head.split("\r\n")
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
        if separator and len(body) == int(headers.get("content-length", 0)):
            self._data = b""
            method, target, _ = first.split()
            request = Received(method, target.removeprefix("/v1/"), json.loads(body or "{}"), headers)
            self._vault.clock.callLater(self._vault.delay(request), self.transport.write, self._vault.respond(request))
