"""
The C{mesh} entry: settings of the whole mesh.

Source: Consul's documentation of the mesh configuration entry; Consul's type MeshConfigEntry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.records.base import HIDE_WIRE, NEWER, OMIT_JSON, Record
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.tls import check_curves, check_tls

_ESCAPED_SLASHES = (
    "IMPLEMENTATION_SPECIFIC_DEFAULT",
    "KEEP_UNCHANGED",
    "REJECT_REQUEST",
    "UNESCAPE_AND_REDIRECT",
    "UNESCAPE_AND_FORWARD",
)
_UNDERSCORES = ("ALLOW", "REJECT_REQUEST", "DROP_HEADER")


class TransparentProxyMeshConfig(Record, frozen=True):
    """@ivar mesh_destinations_only: whether transparent proxies block traffic to destinations outside the mesh."""

    mesh_destinations_only: bool = False


class MeshDirectionalTLSConfig(Record, frozen=True):
    """TLS settings for one direction. Empty fields have Envoy's defaults."""

    cipher_suites: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    ecdh_curves: Annotated[tuple[str, ...] | None, NEWER] = msgspec.field(name="ECDHCurves", default=None)
    tls_max_version: Annotated[str, OMIT_JSON] = ""
    tls_min_version: Annotated[str, OMIT_JSON] = ""


class MeshTLSConfig(Record, frozen=True):
    """TLS between proxies."""

    incoming: Annotated[MeshDirectionalTLSConfig | None, OMIT_JSON] = None
    outgoing: Annotated[MeshDirectionalTLSConfig | None, OMIT_JSON] = None


class RequestNormalizationMeshConfig(Record, frozen=True):
    """How proxies normalize the path of a request before matching it; the values are Envoy's."""

    headers_with_underscores_action: str = ""
    insecure_disable_path_normalization: bool = False
    merge_slashes: bool = False
    path_with_escaped_slashes_action: str = ""


class MeshDirectionalHTTPConfig(Record, frozen=True):
    """HTTP settings for one direction."""

    request_normalization: Annotated[RequestNormalizationMeshConfig | None, OMIT_JSON] = None


class MeshHTTPConfig(Record, frozen=True):
    """@ivar sanitize_x_forwarded_client_cert: whether proxies remove that header instead of appending to it."""

    incoming: Annotated[MeshDirectionalHTTPConfig | None, OMIT_JSON] = None
    sanitize_x_forwarded_client_cert: bool = False


class PeeringMeshConfig(Record, frozen=True):
    """@ivar peer_through_mesh_gateways: whether servers of peered clusters connect through mesh gateways."""

    peer_through_mesh_gateways: bool = False


class MeshConfigEntry(ConfigEntry, frozen=True):
    """
    The settings of the mesh.

    @ivar allow_enabling_permissive_mutual_tls: whether proxies may be configured to accept traffic without mutual TLS.
    @ivar validate_clusters: whether Envoy refuses routes to unknown clusters.
    """

    KIND: ClassVar[str] = "mesh"
    READ: ClassVar[str] = ""

    allow_enabling_permissive_mutual_tls: Annotated[bool, OMIT_JSON] = msgspec.field(
        name="AllowEnablingPermissiveMutualTLS", default=False
    )
    http: Annotated[MeshHTTPConfig | None, OMIT_JSON] = None
    kind: Annotated[str, HIDE_WIRE] = "mesh"
    peering: Annotated[PeeringMeshConfig | None, OMIT_JSON] = None
    tls: Annotated[MeshTLSConfig | None, OMIT_JSON] = None
    transparent_proxy: TransparentProxyMeshConfig = TransparentProxyMeshConfig()
    validate_clusters: Annotated[bool, OMIT_JSON] = False

    @property
    def entry_name(self) -> str:
        """The fixed name of the only C{mesh} entry."""
        return "mesh"

    @property
    def request_normalization(self) -> RequestNormalizationMeshConfig | None:
        """The rules for the paths of incoming requests, if there are any."""
        incoming = self.http and self.http.incoming
        return incoming.request_normalization if incoming else None

    def validate(self) -> None:
        """@raise InvalidRequest: Envoy does not support the TLS or normalization settings."""
        super().validate()
        for name, tls in (("incoming", self.tls and self.tls.incoming), ("outgoing", self.tls and self.tls.outgoing)):
            if tls:
                where = f"error in {name} TLS configuration: "
                check_tls(tls.tls_min_version, tls.tls_max_version, tls.cipher_suites, where)
                check_curves(tls.tls_min_version, tls.tls_max_version, tls.ecdh_curves, where)
        if rules := self.request_normalization:
            _check_choice("PathWithEscapedSlashesAction", rules.path_with_escaped_slashes_action, _ESCAPED_SLASHES)
            _check_choice("HeadersWithUnderscoresAction", rules.headers_with_underscores_action, _UNDERSCORES)


def _check_choice(name: str, value: str, choices: tuple[str, ...]) -> None:
    if value and value not in choices:
        raise InvalidRequest(
            f"error in HTTP incoming request normalization configuration: no matching {name} value found for {value},"
            f" please specify one of [{', '.join(choices)}]"
        )
