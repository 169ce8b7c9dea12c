"""
Keeps the clusters that filters call, such as an authorizer, while Envoy drains the filter chains that still call them.

Clusters to which a proxy forwards traffic are not kept: their removal is what ends the access to a service.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from math import inf

from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT
from txconsul.features.envoy.resources.resource import Resources, kept_resource

#: Envoy does not report the end of a drain. By default it takes ten minutes.
KEEP_SECONDS = 660
#: The most clusters that are kept for one Envoy. Beyond it, the oldest are removed.
KEPT_MAX = 256
#: How the names of the clusters begin that exist only for filters.
AUTHORIZER, ACCESS_LOG, KEY_SERVER = "local_ext_authz", "local_access_log", "jwks_cluster_"

#: The value of a JSON field such as C{collector_cluster} or C{clusterName}, or the first argument of Lua's C{httpCall}.
_CLUSTER_IN_TEXT = re.compile(r"""(?:cluster(?:_?name)?"\s*:|httpCall\s*\()\s*["']([^"']+)""", re.IGNORECASE)


def clusters_named_in(text: object) -> list[str]:
    """Return the names of the clusters in a user's JSON or Lua script."""
    return _CLUSTER_IN_TEXT.findall(text) if isinstance(text, str) else []


class CalledClusters:
    """The clusters that the filters of one Envoy call, or have called lately."""

    def __init__(self, earlier: Iterable[str]) -> None:
        """@param earlier: the names of the clusters that Envoy has from an earlier stream."""
        #: The clusters that are called now, each with the names of its endpoints.
        self._called = {
            name: tuple[str, ...]() for name in earlier if name.startswith((AUTHORIZER, ACCESS_LOG, KEY_SERVER))
        }
        #: Those that only old filter chains call, with the time until which they are kept, oldest first.
        self._kept: dict[str, tuple[float, tuple[str, ...]]] = {}

    def apply(self, resources: Resources, called: Iterable[str], now: float) -> Resources:
        """
        Return the resources of a new configuration, and with them the clusters that Envoy must keep.

        @param called: the names of the clusters that its filters call.
        """
        clusters = resources[CLUSTER]
        names = [one for name in called if name in clusters for one in (name, *clusters[name].members)]
        before, self._called = self._called, {name: clusters[name].needs for name in names if name in clusters}
        kept = self._kept | {name: (now + KEEP_SECONDS, needs) for name, needs in before.items()}
        current = [(name, one) for name, one in kept.items() if name not in self._called and one[0] > now]
        self._kept = dict(current[-KEPT_MAX:])
        if not self._kept:
            return resources
        endpoints = [name for _, needs in self._kept.values() for name in needs]
        return {
            **resources,
            CLUSTER: {**{name: kept_resource(CLUSTER, name) for name in self._kept}, **clusters},
            ENDPOINT: {**{name: kept_resource(ENDPOINT, name) for name in endpoints}, **resources[ENDPOINT]},
        }

    def next_change(self) -> float:
        """Return the time at which L{apply} must be called again; infinite if there is none."""
        return min((until for until, _ in self._kept.values()), default=inf)
