"""Which instances of a discovery chain's target get its traffic. Proxies and the exports to peers decide alike."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

from txconsul.records.catalog.nodes import CheckServiceNode, instance_key
from txconsul.records.config_entry.resolver import ServiceResolverSubset
from txconsul.records.config_entry.terminating_gateway import TerminatingGatewayConfigEntry
from txconsul.records.health import CRITICAL, PASSING, WARNING

#: The highest weight in a valid registration. Envoy rejects a cluster whose weights add up to more than 32 bits.
_WEIGHT_MAX = 65_535
_TERMINATING = TerminatingGatewayConfigEntry.KIND


def health_and_weight(instance: CheckServiceNode, *, only_passing: bool) -> tuple[bool, int]:
    """Return whether an instance gets traffic, and its share."""
    assert instance.service is not None
    statuses = {check.status for check in instance.checks or ()}
    weights = instance.service.weights
    weight = 1 if weights is None else weights.warning if WARNING in statuses else weights.passing
    is_healthy = statuses <= {PASSING} if only_passing else CRITICAL not in statuses
    return is_healthy and weight > 0, min(max(1, weight), _WEIGHT_MAX)


def without_unneeded_gateways(
    subset: ServiceResolverSubset,
    in_mesh: Sequence[CheckServiceNode],
    read_instances: Callable[[], Sequence[CheckServiceNode] | None],
) -> Sequence[CheckServiceNode]:
    """
    Leave out the terminating gateways of a subset whose instances are all in the mesh. They would bypass the sidecars.

    Without a filter, the gateways stay while nothing else is healthy, as in Consul. So they serve a service that joins
    the mesh until its first sidecar runs.

    @param in_mesh: the subset's proxies and native instances, and the gateways that link its service.
    @param read_instances: returns the instances of the subset itself, or None if they are not all known. It is called
        only if the result depends on them.
    """
    own = [one for one in in_mesh if one.service is not None and one.service.kind != _TERMINATING]
    if len(own) in (0, len(in_mesh)):
        return in_mesh
    instances = read_instances()
    if instances is None or not _are_represented(instances, own):
        return in_mesh
    is_healthy = any(health_and_weight(one, only_passing=subset.only_passing)[0] for one in own)
    return own if subset.filter or is_healthy else in_mesh


def _are_represented(instances: Sequence[CheckServiceNode], in_mesh: Sequence[CheckServiceNode]) -> bool:
    """Return whether each instance is native or has a proxy. A proxy that names no instance is for one of its node."""
    unrepresented = {_key(instance) for instance in instances}
    unassigned_proxies: Counter[str] = Counter()
    for instance in in_mesh:
        assert instance.service is not None
        node, id = _key(instance)
        if instance.service.kind == "connect-proxy":
            id = instance.service.proxy.destination_service_id.lower()
        if id:
            unrepresented.discard((node, id))
        else:
            unassigned_proxies[node] += 1
    return not Counter(node for node, _ in unrepresented) - unassigned_proxies


def _key(instance: CheckServiceNode) -> tuple[str, str]:
    node, id = instance_key(instance)
    return node.lower(), id.lower()
