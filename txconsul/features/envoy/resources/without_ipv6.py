"""
Adapts the clusters for an extension's target C{localhost} to an Envoy whose kernel has no IPv6.

Such an Envoy rejects each cluster that has C{::1}, even as its second address. Only that rejection tells the agent of
it, since Envoy may run on another kernel.
"""

from __future__ import annotations

import re

from txconsul.connect.proxies.envoy_protobuf import CLUSTER, delimited, split_fields
from txconsul.features.envoy.resources.called_clusters import ACCESS_LOG, AUTHORIZER
from txconsul.features.envoy.resources.resource import Resources, resource_content

#: Envoy's reason for such a rejection.
NO_IPV6 = re.compile(r"malformed IP address: ::1\.?(\s|$)")
#: The numbers of the fields load_assignment, endpoints, lb_endpoints, endpoint and additional_addresses.
_SECOND_ADDRESS = (33, 2, 2, 1, 4)


def without_ipv6(resources: Resources) -> Resources:
    """Return a configuration in which the targets of extensions have only their first address."""
    clusters = dict(resources.get(CLUSTER, {}))
    for name, cluster in clusters.items():
        if name.startswith((AUTHORIZER, ACCESS_LOG)) and b"::1" in cluster.data:
            clusters[name] = cluster.with_content(_without_field(resource_content(cluster), *_SECOND_ADDRESS))
    return {**resources, CLUSTER: clusters}


def _without_field(message: bytes, first: int, *rest: int) -> bytes:
    """Return an encoded message without the fields at the end of a path of field numbers."""
    return b"".join(
        field if number != first else delimited(number, _without_field(inner, *rest))
        for number, inner, field in split_fields(message)
        if number != first or rest
    )
