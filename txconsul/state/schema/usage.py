"""
Counts nodes, services and their instances.

Source: Consul's documentation of C{/v1/operator/usage}.
"""

from __future__ import annotations

from collections import Counter

from txconsul.records.catalog.services import NodeService

_NATIVE = "connect-native"
#: The classes of instances in the mesh. For proxies and gateways, the class is their kind.
MESH = ("api-gateway", _NATIVE, "connect-proxy", "ingress-gateway", "mesh-gateway", "terminating-gateway")
#: Instances of services other than Consul's own, proxies and gateways.
BILLABLE = "billable"
#: The servers' own service, which is not counted.
_CONSUL = "consul"


class Usage:
    """
    Follows the table of services, so that counting needs no iteration.

    @ivar counts: the number of instances of each class in L{MESH}, and of L{BILLABLE} ones.
    """

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()

    def move(self, key: object, before: NodeService | None, after: NodeService | None) -> None:
        """An instance changed."""
        if before is not None:
            for kind in _usage_classes(before):
                self.counts[kind] -= 1
        if after is not None:
            for kind in _usage_classes(after):
                self.counts[kind] += 1


def _usage_classes(service: NodeService) -> list[str]:
    classes = [service.kind] if service.kind else []
    if service.connect.native:
        classes.append(_NATIVE)
    if not service.kind and service.service != _CONSUL:
        classes.append(BILLABLE)
    return classes
