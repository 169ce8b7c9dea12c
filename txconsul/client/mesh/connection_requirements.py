"""
The requirements of config entries for a service's connections, other than which sources are allowed.

The built-in proxy and the C{mesh:} endpoints only pass bytes on, and cannot check everything that Envoy can. They
refuse connections with unsupported requirements.

Source: Consul's documentation of C{mesh}, C{service-defaults}, C{proxy-defaults} and C{service-intentions} entries.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from txconsul.codec.apipath import api_path
from txconsul.connect.spiffe import DEFAULT, ServiceID, SpiffeID
from txconsul.net.tls.contexts import TLS_VERSIONS, TLSLimits
from txconsul.net.tls.curves import chosen_curves, curves_problem
from txconsul.records.catalog.proxy_config import settings
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.watches.plan import Plan
from txconsul.watches.result_fields import AS_IS
from txconsul.xds.tls import cipher_name
from txconsul.xds.unsupported_listeners import INBOUND, OWN_LISTENER, extensions_problem

_MESH, _GLOBAL, _SERVICE, _INTENTIONS = "mesh", "proxy-defaults", "service-defaults", "intentions"
#: The wildcard for all services.
_ANY = "*"
#: The parameter for a response from the agent's cache, which outlasts an outage of the servers.
CACHED = {"cached": ""}


class Requirements:
    """The latest config entries for one service."""

    def __init__(self, service: str) -> None:
        self._service = service
        self._entries: dict[str, Any] = {}
        #: C{Proxy} of the registration, for the protocols of the service and its upstreams.
        self.registered: Mapping[str, Any] = {}

    def entry_plans(self) -> list[Plan]:
        """Return the reads of the config entries. Each response must be passed to L{update}."""
        entries = {_MESH: _MESH, _GLOBAL: "global", _SERVICE: self._service}
        return [
            Plan(kind, api_path("/v1/config", kind, name), CACHED, AS_IS, absent=True) for kind, name in entries.items()
        ]

    def intentions_plan(self) -> Plan:
        """Return the further read that incoming connections need."""
        match = {"by": "destination", "name": self._service, **CACHED}
        return Plan(_INTENTIONS, "/v1/connect/intentions/match", match, AS_IS)

    def update(self, plan: Plan, entry: object) -> None:
        """@param entry: None if there is no such entry."""
        self._entries[plan.type] = entry or {}

    @property
    def has_mesh(self) -> bool:
        """Whether the C{mesh} entry has arrived. Every listener needs it."""
        return _MESH in self._entries

    @property
    def has_intentions(self) -> bool:
        """Whether the intentions have arrived. Incoming connections need them."""
        return _INTENTIONS in self._entries

    @property
    def has_defaults(self) -> bool:
        """Whether C{proxy-defaults} and C{service-defaults} have arrived. Incoming connections need them."""
        return _GLOBAL in self._entries and _SERVICE in self._entries

    @property
    def has_rate_limits(self) -> bool:
        """Whether the service has C{RateLimits}, which only Envoy applies."""
        return bool(self._entries.get(_SERVICE, {}).get("RateLimits"))

    def restrictions(self) -> dict[str, object]:
        """The settings in these two entries that restrict the listener for the mesh, in the form of C{Config}."""
        common = settings(self._entries.get(_GLOBAL, {}).get("Config"))
        config = {name: common.get(name) for name in ("bind_address", "max_inbound_connections", OWN_LISTENER)}
        if maximum := self._entries.get(_SERVICE, {}).get("MaxInboundConnections"):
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
        return (self._entries[_MESH].get("TLS") or {}).get(name) or {}

    def _curves(self, direction: str) -> tuple[str, ...]:
        tls = self._tls(direction)
        return chosen_curves(tls.get("ECDHCurves"), tls.get("TLSMinVersion", ""))

    def refusal_reason(self, direction: str, upstream: str = "") -> str:
        """Why all connections to the service, or to an upstream, are refused; empty if they are not."""
        common, service_defaults = self._entries.get(_GLOBAL, {}), self._entries.get(_SERVICE, {})
        rows = [row for row in self.registered.get("Upstreams") or () if row.get("DestinationName") == upstream]
        protocols = [service_defaults.get("Protocol") or _protocol(common), *map(_protocol, (self.registered, *rows))]
        is_http = any(protocol.lower() in HTTP_LIKE for protocol in protocols)
        extensions = tuple(
            EnvoyExtension(
                name=extension["Name"], required=extension.get("Required", False), arguments=extension.get("Arguments")
            )
            for entry in (common, service_defaults)
            for extension in entry.get("EnvoyExtensions") or ()
        )
        reason = extensions_problem(extensions, direction, is_http=is_http) or curves_problem(self._curves(direction))
        sanitize = (self._entries[_MESH].get("HTTP") or {}).get("SanitizeXForwardedClientCert")
        if not reason and sanitize and direction == INBOUND and is_http:
            return "SanitizeXForwardedClientCert of the mesh entry is not supported"
        return reason

    def requires_jwt(self, source: SpiffeID) -> bool:
        """Whether the intention for a source requires a JSON web token."""
        if not isinstance(source, ServiceID) or source.namespace != DEFAULT:
            return False
        names = (source.service, _ANY)
        for intention in self._entries[_INTENTIONS].get(self._service) or ():
            if intention["SourceName"] in names and not intention.get("SourcePeer"):
                return bool(intention.get("JWT"))
        return False


def _protocol(owner: Mapping[str, Any]) -> str:
    return str(settings(owner.get("Config")).get("protocol") or "")


def _tls_version(name: str | None) -> object:
    return None if name in (None, "", "TLS_AUTO") else TLS_VERSIONS[name]
