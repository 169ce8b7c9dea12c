"""
The requirements of config entries for a service's connections, other than which sources are allowed.

The built-in proxy and the C{mesh:} endpoints only pass bytes on, and cannot check everything that Envoy can. They
refuse connections with unsupported requirements.

Source: Consul's documentation of C{mesh}, C{service-defaults}, C{proxy-defaults} and C{service-intentions} entries.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Any

from txconsul.connect.proxies.proxy_config import proxy_settings
from txconsul.connect.proxies.tls import cipher_name
from txconsul.connect.proxies.unsupported_listeners import INBOUND, OWN_LISTENER, extensions_problem
from txconsul.net.tls.contexts import TLS_VERSIONS, TLSLimits
from txconsul.net.tls.curves import chosen_curves, curves_problem
from txconsul.records.catalog.proxy_config import settings
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.codec.json import from_json
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.mesh import RequestNormalizationMeshConfig

Entry = Mapping[str, Any]
#: Stands for a config entry or a registration that does not exist, or has not arrived.
NO_ENTRY: Entry = {}


class Requirements:
    """The config entries for one service at one time. One that does not exist is empty."""

    def __init__(self, mesh: Entry, proxy_defaults: Entry, service_defaults: Entry) -> None:
        self.mesh = mesh
        self._common = proxy_defaults
        self._own = service_defaults

    @cached_property
    def protocol(self) -> str:
        """Return the protocol of the service, in lower case."""
        return str(self._own.get("Protocol") or _protocol(self._common) or "tcp").lower()

    @cached_property
    def normalization(self) -> RequestNormalizationMeshConfig:
        """Return the rules of the C{mesh} entry for incoming requests."""
        incoming = (self.mesh.get("HTTP") or {}).get("Incoming") or {}
        return from_json(RequestNormalizationMeshConfig, incoming.get("RequestNormalization") or {})

    @cached_property
    def inbound_refusal(self) -> str:
        """Return why a server without a proxy refuses all callers; empty if it does not."""
        if OWN_LISTENER in self.restrictions():
            return f"{OWN_LISTENER} is not supported: no incoming connections"
        reason = self.refusal_reason(INBOUND)
        return reason and f"inbound connections are refused: {reason}"

    @cached_property
    def connections_max(self) -> int:
        """Return the limit of such a server's open connections; 0 for none."""
        return proxy_settings(self.restrictions()).max_inbound_connections

    @property
    def has_rate_limits(self) -> bool:
        """Whether the service has C{RateLimits}, which only Envoy applies."""
        return bool(self._own.get("RateLimits"))

    @property
    def has_expose(self) -> bool:
        """Whether an entry's C{Expose} names paths or checks, which only Envoy serves."""
        return any(any((entry.get("Expose") or {}).values()) for entry in (self._common, self._own))

    def restrictions(self) -> dict[str, object]:
        """The settings in these two entries that restrict the listener for the mesh, in the form of C{Config}."""
        common = settings(self._common.get("Config"))
        config = {name: common.get(name) for name in ("bind_address", "max_inbound_connections", OWN_LISTENER)}
        if maximum := self._own.get("MaxInboundConnections"):
            config["max_inbound_connections"] = maximum
        return {name: value for name, value in config.items() if value and value not in ("0.0.0.0", "::")}

    def limits(self, direction: str) -> TLSLimits:
        """The TLS versions, ciphers and curves that the C{mesh} entry allows. See also L{refusal_reason}."""
        tls, curves = self._tls(direction), self._curves(direction)
        return TLSLimits(
            _tls_version(tls.get("TLSMinVersion")),
            _tls_version(tls.get("TLSMaxVersion")),
            tuple(map(cipher_name, tls.get("CipherSuites") or ())),
            () if curves_problem(curves) else curves,
        )

    def _tls(self, direction: str) -> Mapping[str, Any]:
        name = "Incoming" if direction == INBOUND else "Outgoing"
        return (self.mesh.get("TLS") or {}).get(name) or {}

    def _curves(self, direction: str) -> tuple[str, ...]:
        tls = self._tls(direction)
        return chosen_curves(tls.get("ECDHCurves"), tls.get("TLSMinVersion", ""))

    def refusal_reason(self, direction: str, upstream: str = "", registered: Entry = NO_ENTRY) -> str:
        """
        Return why all connections to the service, or to an upstream, are refused; empty if they are not.

        @param registered: C{Proxy} of a proxy's registration, for the protocols of the service and its upstreams.
        """
        upstreams = [row for row in registered.get("Upstreams") or () if row.get("DestinationName") == upstream]
        protocols = [self.protocol, *map(_protocol, (registered, *upstreams))]
        is_http = any(protocol.lower() in HTTP_LIKE for protocol in protocols)
        extensions = tuple(
            EnvoyExtension(
                name=extension["Name"], required=extension.get("Required", False), arguments=extension.get("Arguments")
            )
            for entry in (self._common, self._own)
            for extension in entry.get("EnvoyExtensions") or ()
        )
        reason = extensions_problem(extensions, direction, is_http=is_http) or curves_problem(self._curves(direction))
        sanitize = (self.mesh.get("HTTP") or {}).get("SanitizeXForwardedClientCert")
        if not reason and sanitize and direction == INBOUND and is_http:
            return "SanitizeXForwardedClientCert of the mesh entry is not supported"
        return reason


def _protocol(owner: Mapping[str, Any]) -> str:
    return str(settings(owner.get("Config")).get("protocol") or "")


def _tls_version(name: str | None) -> object:
    return None if name in (None, "", "TLS_AUTO") else TLS_VERSIONS[name]
