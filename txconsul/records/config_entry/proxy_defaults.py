"""
The C{proxy-defaults} entry: defaults for all proxies.

Source: Consul's documentation of proxy defaults; Consul's type ProxyConfigEntry.
"""

from __future__ import annotations

from typing import Annotated, Any, ClassVar

from msgspec import DecodeError, json
from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import HIDE_JSON, OMIT_JSON
from txconsul.records.catalog.services import (
    AccessLogsConfig,
    EnvoyExtension,
    ExposeConfig,
    MeshGatewayConfig,
    TransparentProxyConfig,
)
from txconsul.records.config_entry.base import ConfigEntry, refuse, refuse_if
from txconsul.records.config_entry.locality import (
    ServiceResolverFailoverPolicy,
    ServiceResolverPrioritizeByLocality,
    check_failover_policy,
    check_locality,
)
from txconsul.records.weak_decode import folded, read_value, spellings

GLOBAL_NAME = "global"
_MODES = ("", "strict", "permissive")
#: With a file name added, the path of a socket stays below the limit of every system.
_SOCKET_FOLDER_BYTES_MAX = 70
_SOCKET_FOLDER = "envoy_hcp_metrics_bind_socket_dir"


class ProxyConfigEntry(ConfigEntry, frozen=True):
    """
    Defaults for all proxies.

    @ivar config: settings for Envoy, with any names.
    @ivar protocol: the default protocol of services; copied from C{config}.
    """

    KIND: ClassVar[str] = "proxy-defaults"
    READ: ClassVar[str] = ""

    access_logs: AccessLogsConfig = AccessLogsConfig()
    config: dict[str, Any] | None = None
    envoy_extensions: Annotated[tuple[EnvoyExtension, ...] | None, OMIT_JSON] = None
    expose: ExposeConfig = ExposeConfig()
    failover_policy: Annotated[ServiceResolverFailoverPolicy | None, OMIT_JSON] = None
    kind: str = ""
    mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    mode: Annotated[str, OMIT_JSON] = ""
    mutual_tls_mode: Annotated[str, OMIT_JSON] = ""
    name: str = ""
    prioritize_by_locality: Annotated[ServiceResolverPrioritizeByLocality | None, OMIT_JSON] = None
    protocol: Annotated[str, HIDE_JSON] = ""
    transparent_proxy: TransparentProxyConfig = TransparentProxyConfig()

    def normalize(self) -> ProxyConfigEntry:
        """Return the entry as it is stored. An empty name becomes C{global}."""
        if self.name not in ("", GLOBAL_NAME):
            raise InvalidRequest(f"invalid name ({quote(self.name)}), only {quote(GLOBAL_NAME)} is supported")
        return replace(self, kind=self.KIND, name=GLOBAL_NAME, protocol=_protocol(self.config or {}))

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid; only the first problem is reported."""
        logs = self.access_logs
        refuse_if(
            (logs.type not in ("", "file", "stderr", "stdout"), f"invalid access log type: {logs.type}"),
            (logs.type == "file" and not logs.path, "path must be specified when using file type access logs"),
            (logs.json_format and logs.text_format, "cannot specify both access log JSONFormat and TextFormat"),
            (logs.path and logs.type != "file", "path is only valid for file type access logs"),
        )
        if logs.json_format:
            try:
                json.decode(logs.json_format.encode("utf-8", "surrogateescape"))
            except (DecodeError, UnicodeDecodeError, RecursionError) as error:
                raise InvalidRequest(f"invalid access log json for JSON format: {error}") from None
        super().validate()
        folder = (self.config or {}).get(_SOCKET_FOLDER)
        length = len(folder.encode("utf-8", "surrogateescape")) if isinstance(folder, str) else 0
        if length > _SOCKET_FOLDER_BYTES_MAX:
            raise InvalidRequest(f"Config: {_SOCKET_FOLDER} length {length} exceeds max {_SOCKET_FOLDER_BYTES_MAX}")
        if self.envoy_extensions:
            from txconsul.records.config_entry.envoy.extensions import (
                check_extensions,  # loaded by servers at their start
            )

            refuse(check_extensions(self.envoy_extensions))
        check_failover_policy(self.failover_policy)
        check_locality(self.prioritize_by_locality)
        check_mutual_tls_mode(self.mutual_tls_mode)


def _protocol(config: dict[str, object]) -> str:
    """The default protocol in the proxies' configuration."""
    keys = spellings(config, folded)
    try:
        return read_value(str, config[keys["protocol"]]) if "protocol" in keys else ""
    except ValueError:
        raise InvalidRequest("1 error(s) decoding:\n\n* 'protocol' expected type 'string'") from None


def check_mutual_tls_mode(mode: str) -> None:
    """@raise InvalidRequest: there is no such mode."""
    if mode not in _MODES:
        default, strict, permissive = map(quote, _MODES)
        raise InvalidRequest(
            f"Invalid MutualTLSMode {quote(mode)}. Must be one of {default}, {strict}, or {permissive}."
        )
