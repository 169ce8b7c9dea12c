"""
Sends the metrics of a proxy to the addresses in its registration.

This loads much of the agent, so it is imported only if there is such an address.

Source: Consul's documentation of C{telemetry}.
"""

from __future__ import annotations

from collections.abc import Callable
from socket import gethostname

import msgspec

from txconsul.agent.monitoring.gauges import runtime_gauges
from txconsul.agent.monitoring.metric_sinks import sinks_for
from txconsul.agent.monitoring.telemetry import Telemetry, metrics_for
from txconsul.configuration.sections.agent import TelemetrySection
from txconsul.errors import InvalidRequest
from txconsul.interfaces import INetwork

#: Settings that a proxy's registration may have in C{telemetry}, with their defaults.
_DEFAULTS = {
    "disable_hostname": False,
    "dogstatsd_addr": "",
    "dogstatsd_tags": (),
    "statsd_address": "",
    "statsite_address": "",
}
#: The agent's other settings have no effect here.
_FIXED = {
    "allowed_prefixes": (),
    "blocked_prefixes": (),
    "certificate_critical_days": 0,
    "certificate_enabled": False,
    "certificate_info_days": 0,
    "certificate_warning_days": 0,
    "enable_host_metrics": False,
    "filter_default": True,
    "prometheus_retention_time": 0.0,
    "retry_failed_connection": True,
    "sinks": (),
}


def _settings(service: str, block: object) -> TelemetrySection:
    """@raise InvalidRequest: a value has a wrong type."""
    try:
        values = {"metrics_prefix": f"consul.proxy.{service}", **_DEFAULTS, **msgspec.convert(block, dict[str, object])}
        return msgspec.convert({**values, **_FIXED}, TelemetrySection, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"telemetry: {error}") from None


def proxy_telemetry(service: str, block: object, network: INetwork, now_utc: Callable[[], float]) -> Telemetry:
    """
    Create the metrics of a proxy, and the service that sends them.

    @param service: the service that the proxy represents. Its name is part of the default prefix.
    @param block: the block C{telemetry} of the registration.
    @param now_utc: returns seconds since 1970.
    @raise InvalidRequest: a value has a wrong type.
    """
    settings = _settings(service, block)
    metrics = metrics_for(settings, gethostname(), now_utc())
    telemetry = Telemetry(metrics, network.clock, now_utc, sinks=sinks_for(settings, network))
    metrics.gauges(lambda: runtime_gauges(telemetry))
    return telemetry
