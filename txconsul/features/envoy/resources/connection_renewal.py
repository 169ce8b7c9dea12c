"""
Replaces a proxy's HTTP/2 connections through mesh gateways after an instance behind them has failed or gone.

A gateway chooses an instance for each connection, so only a new connection leaves that instance. But each long stream
keeps its old connection open, and that counts against the limits of each gateway. So connections are replaced only
twice after a failure: soon, and once more in case the gateway has heard of it later.

Envoy opens new connections when a cluster changes, and completes the requests on the old ones. So a replacement is a
new value in the cluster's metadata. Each new stream, as after a restart of the agent, begins with a replacement, since
an instance may have failed or gone while Envoy had no stream.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from txconsul.connect.proxies.envoy_protobuf import CLUSTER, declare, encode_message
from txconsul.features.envoy.resources.resource import Resource, Resources, resource_content

declare("""
Cluster: 25 metadata Metadata
""")

#: The time that a gateway gets to hear of a failure, before the first replacement.
FIRST_SECONDS = 2
#: The shortest time between two replacements. With the first delay, it gives the 30 seconds of the manual.
INTERVAL_SECONDS = 28


@dataclass
class _Renewal:
    """
    The state of one cluster.

    @ivar healthy: the healthy instances behind its gateways.
    @ivar replaced_at: the time of the last replacement, which is also the value in its metadata.
    @ivar encoded: the version of the cluster without that value, and the cluster with it.
    """

    healthy: frozenset[str]
    replaced_at: float
    failed_at: float = -inf
    due_at: float = inf
    encoded: tuple[str, Resource] | None = None

    def update(self, healthy: frozenset[str], now: float) -> None:
        """Note the healthy instances, and change the value if a replacement is due."""
        if healthy is not self.healthy and not healthy >= self.healthy:
            earliest = self.replaced_at + INTERVAL_SECONDS if self.failed_at > -inf else now
            self.failed_at, self.due_at = now, min(self.due_at, max(now + FIRST_SECONDS, earliest))
        self.healthy = healthy
        if now >= self.due_at:
            is_last = now >= self.failed_at + INTERVAL_SECONDS
            self.replaced_at, self.encoded = now, None
            self.due_at = inf if is_last else now + INTERVAL_SECONDS

    def with_value(self, cluster: Resource) -> Resource:
        """Return the cluster with the value in its metadata. Protobuf merges the appended field with a user's own."""
        if self.encoded is None or self.encoded[0] != cluster.version:
            value = {"txconsul": {"connections_since": self.replaced_at}}
            field = encode_message("Cluster", metadata={"filter_metadata": value})
            self.encoded = cluster.version, cluster.with_content(resource_content(cluster) + field)
        return self.encoded[1]


class ConnectionRenewals:
    """The clusters of one Envoy that use HTTP/2 through mesh gateways, and whose instances' health is known."""

    def __init__(self) -> None:
        self._renewals: dict[str, _Renewal] = {}

    def apply(self, resources: Resources, now: float) -> Resources:
        """Return the resources of a new configuration, in which those clusters have their present values."""
        earlier, self._renewals, changed = self._renewals, {}, {}
        for name, cluster in resources[CLUSTER].items():
            if (healthy := cluster.healthy_behind) is not None:
                renewal = self._renewals[name] = earlier.get(name) or _Renewal(healthy, now)
                renewal.update(healthy, now)
                changed[name] = renewal.with_value(cluster)
        return {**resources, CLUSTER: {**resources[CLUSTER], **changed}} if changed else resources

    def next_change(self) -> float:
        """Return the time at which L{apply} must be called again; infinite if there is none."""
        return min((renewal.due_at for renewal in self._renewals.values()), default=inf)
