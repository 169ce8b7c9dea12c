"""
Envoy's metrics: their labels, and where they are sent.

Source: Consul's documentation of Envoy's bootstrap configuration, and Envoy's of its metrics.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from txconsul.features.envoy.resources.bootstrap.options import Message, SocketAddress, typed_config

#: Receivers of metrics by the settings that have their addresses: Envoy's name, and the type of its settings.
SINKS = {
    "envoy_statsd_url": ("envoy.stat_sinks.statsd", "envoy.config.metrics.v3.StatsdSink"),
    "envoy_dogstatsd_url": ("envoy.stat_sinks.dog_statsd", "envoy.config.metrics.v3.DogStatsdSink"),
}


def sinks(addresses: Mapping[str, SocketAddress]) -> list[Message]:
    """The receivers of L{SINKS} that have addresses."""
    return [
        {"name": name, "typed_config": typed_config(type, address=addresses[setting].to_envoy())}
        for setting, (name, type) in SINKS.items()
        if setting in addresses
    ]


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
#: The cluster of an upstream at a peer: C{SERVICE.NAMESPACE.PEER.external.TRUST-DOMAIN.consul}.
_PEER = r"^cluster\.(W\.(?:W\.)?(W)\.external\.W\.consul\.)"
_WORD = "[^.]+"


def labels(own: Iterable[str], known: Mapping[str, str], *, deprecated: bool) -> list[dict[str, str]]:
    """
    The labels of all metrics, and those that Envoy takes from the names of metrics.

    @param own: the user's, as C{name=value}; a name alone has the value 1.
    @param known: others by name, which the user's replace.
    @param deprecated: add the names of before Consul 1.9, such as C{consul.service} for C{consul.destination.service}.
    """
    fixed = {name: value for name, value in known.items() if value}
    for label in own:
        name, separator, value = label.partition("=")
        fixed[name.lower()] = value if separator else "1"
    parts = dict(_cluster_patterns())
    patterns = {f"destination.{part}": rf"^cluster\.(?:passthrough~)?{pattern}" for part, pattern in parts.items()}
    patterns["destination.peer"] = _PEER.replace("W", _WORD)
    for part, form in _LISTENER.items():
        patterns[f"upstream.{part}"] = rf"^(?:tcp|http)\.upstream{form.replace('W', _WORD)}"
    if deprecated:
        patterns |= {part: rf"^cluster\.{pattern}" for part, pattern in parts.items() if part != "partition"}
    tags = [{"tag_name": name, "fixed_value": value} for name, value in fixed.items()]
    return tags + [
        {"tag_name": f"consul.{name}", "regex": regex}
        for name, regex in patterns.items()
        if f"consul.{name}" not in fixed  # Envoy refuses a name that comes twice
    ]


def _cluster_patterns() -> Iterator[tuple[str, str]]:
    """Yield each label with its regex. Envoy cuts the outer group from a metric's name; the inner one is the value."""
    uncaptured = {part: form.format(_WORD) for part, form in _CLUSTER.items()}
    for part, form in _CLUSTER.items():
        pieces = {**uncaptured, part: form.format(f"({_WORD})")}
        if part in ("partition", "datacenter"):  # the cluster of a peer has the peer's name there
            pieces["routing_type"] = r"internal[^.]*\."
        yield part, rf"({''.join(pieces.values())}consul\.)"
    for label, last_part in _TOGETHER.items():
        count = [*uncaptured].index(last_part) + 1
        forms = [*uncaptured.values()]
        together = "".join(forms[:count]).removesuffix(r"\.")
        yield label, rf"(({together})\.{''.join(forms[count:])}consul\.)"
