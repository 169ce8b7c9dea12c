"""The settings that apply to all resources of a proxy."""

from __future__ import annotations

from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.features.envoy.resources.envoy_json import NOT_INSTALLED, EnvoyAPI
from txconsul.features.envoy.resources.resource_changes import Extensions
from txconsul.records.base import Record
from txconsul.records.catalog.services import AccessLogsConfig
from txconsul.records.config_entry.mesh import MeshConfigEntry


class ProxyOptions(Record, frozen=True):
    """
    What every builder can read, as C{out.options}. A change rebuilds the whole proxy, and only proxies with equal
    options share resources. So it has nothing that changes often, and nothing that names one proxy.

    @ivar default_allow: the decision if no intention matches.
    @ivar fetch_timeout: how long Envoy waits for endpoints and routes, in ns; 0 for no limit, None for its default.
    @ivar max_request_headers_kb: None for Envoy's default.
    @ivar long_idle_timeout: for all TCP connections, if it exceeds Envoy's default; in ns, 0 for no limit.
    @ivar access_logs: None if there are none.
    @ivar dual_stack: whether its agent is bound to an IPv6 address. Then the defaults are those of both families.
    @ivar has_sourced_metadata: whether Envoy is known to have C{sourced_metadata} in its rules. Such an Envoy logs a
        warning for each use of the older field C{metadata}.
    @ivar closing_mark: that of the active root. It rises when old roots are dropped.
    @ivar tracing: the user's C{Tracing} for HTTP listeners. C{ConfigSnapshot.configure} sets it, and C{extensions}.
    """

    trust_domain: str
    datacenter: str
    default_allow: bool
    mesh: MeshConfigEntry
    fetch_timeout: int | None
    max_request_headers_kb: int | None
    long_idle_timeout: int | None = None
    access_logs: AccessLogsConfig | None = None
    envoy_api: EnvoyAPI = NOT_INSTALLED
    dual_stack: bool = False
    has_sourced_metadata: bool = False
    closing_mark: int = 0
    tracing: Message | None = None
    extensions: Extensions | None = None
