"""
What the start configuration of Envoy says about its metrics: their labels, where they are sent, and who may read them.

Source: Consul's documentation of Envoy's bootstrap configuration, and Envoy's of its metrics.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

_MANAGER = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"
_ROUTER = "envoy.extensions.filters.http.router.v3.Router"
#: The cluster of Envoy's own admin interface.
_ADMIN = "self_admin"


class AdminPage(NamedTuple):
    """
    A page of the admin interface that others may read at an address of its own. They see nothing else there.

    @ivar name: of the listener's metrics.
    @ivar match: the requests that it handles.
    @ivar path: the page.
    """

    name: str
    match: dict[str, str]
    path: str


#: The setting with the address where Envoy says whether it has its configuration.
READY = "envoy_ready_bind_addr"
#: The pages, by the settings that have their addresses.
PAGES = {
    "envoy_prometheus_bind_addr": AdminPage("envoy_prometheus_metrics", {"path": "/metrics"}, "/stats/prometheus"),
    "envoy_stats_bind_addr": AdminPage("envoy_metrics", {"prefix": "/stats"}, "/stats"),
    READY: AdminPage("envoy_ready", {"path": "/ready"}, "/ready"),
}
#: Receivers of metrics by the settings that have their addresses: Envoy's name, and the type of its settings.
SINKS = {
    "envoy_statsd_url": ("envoy.stat_sinks.statsd", "envoy.config.metrics.v3.StatsdSink"),
    "envoy_dogstatsd_url": ("envoy.stat_sinks.dog_statsd", "envoy.config.metrics.v3.DogStatsdSink"),
}


def _typed_config(type: str, **fields: object) -> dict[str, object]:
    return {"@type": f"type.googleapis.com/{type}", **fields}


def page_listener(page: AdminPage, address: Mapping[str, object]) -> dict[str, object]:
    """
    The listener for a page.

    @param address: Envoy's C{Address}.
    """
    routes = [
        {"match": page.match, "route": {"cluster": _ADMIN, "prefix_rewrite": page.path}},
        {"match": {"prefix": "/"}, "direct_response": {"status": 404}},
    ]
    manager = _typed_config(
        _MANAGER,
        stat_prefix=page.name,
        route_config={"virtual_hosts": [{"name": _ADMIN, "domains": ["*"], "routes": routes}]},
        http_filters=[{"name": "envoy.filters.http.router", "typed_config": _typed_config(_ROUTER)}],
    )
    network_filter = {"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}
    return {"name": f"{page.name}_listener", "address": address, "filter_chains": [{"filters": [network_filter]}]}


def admin_cluster(address: Mapping[str, object]) -> dict[str, object]:
    """
    The cluster to which the listeners of L{page_listener} lead.

    @param address: of the admin interface.
    """
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": address}}]}]
    return {
        "name": _ADMIN,
        "type": "STATIC",
        "connect_timeout": "5s",
        "load_assignment": {"cluster_name": _ADMIN, "endpoints": endpoints},
    }


def sink(setting: str, address: Mapping[str, object]) -> dict[str, object]:
    """
    A receiver of metrics.

    @param setting: its name in L{SINKS}.
    """
    name, type = SINKS[setting]
    return {"name": name, "typed_config": _typed_config(type, address=address)}


# ---- labels ----

#: The parts of the name of an upstream's cluster, as C{v2.web.default.dc1.internal.TRUST-DOMAIN.consul}.
_CLUSTER = {
    "custom_hash": "(?:{}~)?",
    "service_subset": r"(?:{}\.)?",
    "service": r"{}\.",
    "namespace": r"{}\.",
    "partition": r"(?:{}\.)?",
    "datacenter": r"{}\.",
    "routing_type": r"{}\.",
    "trust_domain": r"{}\.",
}
#: Labels for several parts together: up to and including this one.
_TOGETHER = {"target": "datacenter", "full_target": "trust_domain"}
#: The same for the metrics of its listener: C{upstream.SERVICE.NAMESPACE.PARTITION.DATACENTER}, or for a cluster peer
#: C{upstream_peered.SERVICE.NAMESPACE.PEER}. W stands for a part.
_LISTENER = {
    "service": r"(?:_peered)?\.((W)\.W\.(?:W\.)?W\.)",
    "namespace": r"(?:_peered)?\.(W\.(W)\.(?:W\.)?W\.)",
    "partition": r"\.(W\.W\.(W)\.W\.)",
    "datacenter": r"\.(W\.W\.W\.(W)\.)",
    "peer": r"_peered\.(W\.W\.(W)\.)",
}
_WORD = "[^.]+"


def labels(own: Iterable[str], known: Mapping[str, str]) -> list[dict[str, str]]:
    """
    The labels of all metrics, and those that Envoy takes from the names of metrics.

    @param own: the user's, as C{name=value}; a name alone has the value 1.
    @param known: others by name, which the user's replace.
    """
    fixed = {name: value for name, value in known.items() if value}
    for label in own:
        name, separator, value = label.partition("=")
        fixed[name.lower()] = value if separator else "1"
    tags = [{"tag_name": name, "fixed_value": value} for name, value in fixed.items()]
    return tags + [{"tag_name": f"consul.{name}", "regex": regex} for name, regex in _label_patterns()]


def _label_patterns() -> Iterator[tuple[str, str]]:
    """
    Labels with the expressions that find them. Envoy removes the outer group from the name; the inner one is the value.
    """
    plain = {part: form.format(_WORD) for part, form in _CLUSTER.items()}
    for part, form in _CLUSTER.items():
        yield f"destination.{part}", _cluster_pattern({**plain, part: form.format(f"({_WORD})")}.values())
    for label, last in _TOGETHER.items():
        count = [*plain].index(last) + 1
        pieces = [*plain.values()]
        together = "".join(pieces[:count]).removesuffix(r"\.")
        yield f"destination.{label}", _cluster_pattern((rf"({together})\.", *pieces[count:]))
    for part, form in _LISTENER.items():
        yield f"upstream.{part}", rf"^(?:tcp|http)\.upstream{form.replace('W', _WORD)}"


def _cluster_pattern(pieces: Iterable[str]) -> str:
    return rf"^cluster\.({''.join(pieces)}consul\.)"
