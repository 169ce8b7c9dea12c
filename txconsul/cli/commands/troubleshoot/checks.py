"""The checks of C{troubleshoot proxy}, as pure functions of what Envoy's admin interface shows."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from txconsul.cli.commands.troubleshoot.envoy_config import EnvoyConfig, Message, route_names
from txconsul.cli.go_error_messages import go_quoted

#: The statistics for L{check_statistics}, as a regular expression.
STATISTICS = r"\.(update_rejected|upstream_cx_connect_fail|connected_state)$"

_AGENT_LOG = "Read the log of the agent that configures this proxy"
_NO_RESOURCE = (
    "Run `txconsul troubleshoot upstreams` to see the upstreams of this proxy",
    "A transparent proxy has only the upstreams that intentions allow it to reach",
    _AGENT_LOG,
)
_NO_ENDPOINT = (
    "Check the name of the upstream, and that the service and its sidecar are registered",
    "Check that the health checks of both pass",
    "Check that this proxy's token has service:read for them, and node:read for their nodes",
)


class CheckOutcome(NamedTuple):
    """@ivar advice: what to do after a failure; empty for a success."""

    text: str
    advice: Sequence[str] = ()


def check_certificates(certs: Message, config: EnvoyConfig, now: datetime) -> list[CheckOutcome]:
    """Check that Envoy's certificates have arrived and are valid now. C{certs} is its admin page C{/certs}."""
    contexts = certs.get("certificates", ())
    failures = [
        CheckOutcome(f"Certificate {go_quoted(name)} has not arrived", [_AGENT_LOG]) for name in config.missing_secrets
    ]
    if not contexts:
        failures.append(CheckOutcome("No certificates found", [_AGENT_LOG]))
    for field, what in (("ca_cert", "CA certificate"), ("cert_chain", "Certificate chain")):
        certificates = [cert for context in contexts for cert in context.get(field, ()) if "expiration_time" in cert]
        if any(datetime.fromisoformat(cert["expiration_time"]) < now for cert in certificates):
            failures.append(CheckOutcome(f"{what} is expired", [_AGENT_LOG]))
        if any(datetime.fromisoformat(cert["valid_from"]) > now for cert in certificates):
            failures.append(
                CheckOutcome(f"{what} is not valid yet", ["Compare this machine's clock with the servers'"])
            )
    return failures or [CheckOutcome("Certificates are valid")]


def check_statistics(stats: Message) -> list[CheckOutcome]:
    """Report rejected configurations, failed connections and a lost agent from Envoy's admin page C{/stats}."""
    values: dict[str, int] = {stat["name"]: stat["value"] for stat in stats.get("stats", ()) if "value" in stat}
    rejected, failed = (
        sum(value for name, value in values.items() if name.endswith(suffix))
        for suffix in (".update_rejected", ".upstream_cx_connect_fail")
    )
    results = [
        CheckOutcome(
            f"Envoy has {rejected} rejected configurations", [f"{_AGENT_LOG}: it has the reason"] if rejected else ()
        ),
        CheckOutcome(f"Envoy has detected {failed} connection failure(s)"),
    ]
    if values.get("control_plane.connected_state") == 0:
        advice = ["Check that the agent runs, and Envoy's -grpc-addr and token. Envoy's log has the reason"]
        results.append(CheckOutcome("Envoy is not connected to its agent, and gets no changes", advice))
    return results


def check_upstream(name: str, chains: Sequence[Message], config: EnvoyConfig, clusters: Message) -> list[CheckOutcome]:
    """
    Follow an upstream from its listener to its endpoints.

    @param chains: the filter chains for the upstream.
    @param clusters: the page C{/clusters}.
    """
    upstream = f"for upstream {go_quoted(name)}"
    results = [_result(bool(chains), f"listener {upstream}", _NO_RESOURCE)]
    if routes := route_names(chains):
        results.append(_result(all(route in config.routes for route in routes), f"route {upstream}", _NO_RESOURCE))
    hosts = {status["name"]: status.get("host_statuses", ()) for status in clusters.get("cluster_statuses", ())}
    names = config.cluster_names(chains)
    for cluster in names:
        results += _check_cluster(cluster, upstream, config, hosts)
    if not names:
        results.append(CheckOutcome("No clusters found on route or listener", [_AGENT_LOG]))
    return (
        results
        if any(result.advice for result in results)
        else [*results, CheckOutcome("Upstream resources are valid")]
    )


def _check_cluster(
    name: str, upstream: str, config: EnvoyConfig, hosts: Mapping[str, Sequence[Message]]
) -> Iterator[CheckOutcome]:
    failover_clusters = config.failover_clusters(name) if name in config.clusters else []
    for cluster in (name, *failover_clusters):
        yield _result(cluster in config.clusters, f"cluster {go_quoted(cluster)} {upstream}", _NO_RESOURCE)
    if name not in config.clusters:
        return
    if config.clusters[name].get("type") == "ORIGINAL_DST":
        yield CheckOutcome(f"Cluster {go_quoted(name)} is a passthrough cluster, skipping endpoint healthiness check")
        return
    is_healthy = any(_is_healthy(host) for cluster in failover_clusters or [name] for host in hosts.get(cluster, ()))
    kind = "aggregate cluster" if failover_clusters else "cluster"
    yield _result(is_healthy, f"healthy endpoints for {kind} {go_quoted(name)} {upstream}", _NO_ENDPOINT)


def _is_healthy(host: Message) -> bool:
    health = host.get("health_status", {})
    has_failed = health.get("failed_outlier_check") or health.get("failed_active_health_check")
    return health.get("eds_health_status", "UNKNOWN") in ("HEALTHY", "UNKNOWN", "DEGRADED") and not has_failed


def _result(exists: bool, what: str, advice: Sequence[str]) -> CheckOutcome:
    return CheckOutcome(f"{what[0].upper()}{what[1:]} found") if exists else CheckOutcome(f"No {what}", advice)
