"""
SPIFFE ids, the identities in the mesh's certificates.

A cluster is one trust domain. Its name is the id that the cluster received when its CA was initialized.

Source: the SPIFFE-ID standard; Consul's documentation of the mesh's certificate authority. Partitions and namespaces
are of its Enterprise edition: they are read, and always written as C{default}.
"""

from __future__ import annotations

import re
from typing import Any, ClassVar
from urllib.parse import quote, unquote

import msgspec
from msgspec.structs import asdict

from txconsul.errors import InvalidRequest

#: The trust domain in requests of agents that do not know it yet; the signing server replaces it.
UNKNOWN_DOMAIN = "unknown"
#: The only namespace and the only partition.
DEFAULT = "default"

#: Characters that Go does not escape in URL paths, except for the slash, which separates names.
_SAFE = "$&+,:;=@~"
_PLAIN_NAME = re.compile(r"[A-Za-z0-9_.-]*")


class BadSpiffeID(InvalidRequest):
    """The text is not a SPIFFE id of the mesh."""


def escape_name(name: str) -> str:
    """Escape a name for the path of a SPIFFE ID."""
    return name if _PLAIN_NAME.fullmatch(name) else quote(name, safe=_SAFE, errors="surrogateescape")


class SpiffeID(msgspec.Struct, frozen=True):
    """
    An identity. Its text is the id as a URI.

    @cvar form: the path after the trust domain, with the names of fields.
    @ivar host: the trust domain.
    """

    form: ClassVar[str] = ""

    host: str

    def path(self) -> str:
        """The path after the trust domain."""
        names = {name: escape_name(value) for name, value in asdict(self).items()}
        return self.form.format_map(names)

    def __str__(self) -> str:
        return f"spiffe://{self.host}{self.path()}"


class ServiceID(SpiffeID, frozen=True):
    """All instances of a service in a datacenter."""

    form = "/ns/{namespace}/dc/{datacenter}/svc/{service}"

    datacenter: str
    service: str
    namespace: str = DEFAULT
    partition: str = DEFAULT


class AgentID(SpiffeID, frozen=True):
    """A client agent, by its node's name."""

    form = "/agent/client/dc/{datacenter}/id/{node}"

    datacenter: str
    node: str
    partition: str = DEFAULT


class ServerID(SpiffeID, frozen=True):
    """All servers of a datacenter."""

    form = "/agent/server/dc/{datacenter}"

    datacenter: str


class GatewayID(SpiffeID, frozen=True):
    """All mesh gateways of a datacenter."""

    form = "/gateway/mesh/dc/{datacenter}"

    datacenter: str
    partition: str = DEFAULT


class AuthorityID(SpiffeID, frozen=True):
    """The certificate authority of a trust domain."""


def _pattern(kind: type[SpiffeID]) -> re.Pattern[str]:
    """The pattern of an id's path, which may start with a partition."""
    path = re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", kind.form)
    return re.compile(("(?:/ap/(?P<partition>[^/]+))?" if "partition" in kind.__struct_fields__ else "") + path)


_PATTERNS = {kind: _pattern(kind) for kind in (ServiceID, AgentID, GatewayID, ServerID, AuthorityID)}
_URI = re.compile(r"spiffe://([^/?#]*+)([^?#]*+)")


def parse_spiffe_id(text: str) -> SpiffeID:
    """
    Parse a SPIFFE ID.

    @raise BadSpiffeID: it is not an id of the mesh.

    >>> parse_spiffe_id("spiffe://1234.consul/ns/default/dc/dc1/svc/web").service
    'web'
    """
    if not text.startswith("spiffe:"):
        raise BadSpiffeID("SPIFFE ID must have 'spiffe' scheme")
    match = _URI.fullmatch(text)
    if match is not None:
        host, path = match.groups()
        for kind, pattern in _PATTERNS.items():
            path_match = pattern.fullmatch(path)
            if path_match is not None and (path or "." in host):
                names: dict[str, Any] = {
                    name: unquote(value) for name, value in path_match.groupdict().items() if value
                }
                return kind(host=host, **names)
    raise BadSpiffeID(f"SPIFFE ID is not in the expected format: {text}")


def trust_domain(cluster_id: str) -> str:
    """
    The name of a cluster's trust domain. It does not depend on the DNS domain, so that a change of the latter leaves
    certificates valid.

    @param cluster_id: a UUID.
    """
    return f"{cluster_id}.consul".lower()
