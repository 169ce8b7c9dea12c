"""
The resources that a cluster sends to a peer: exported services, its trust bundle, and the addresses of its servers.

Source: Consul's documentation of cluster peering, and the messages of its servers.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from txconsul.connect.ca.spiffe import GatewayID, ServiceID, trust_domain
from txconsul.connect.sni import exported_name
from txconsul.errors import TxconsulError
from txconsul.leader.peering.addresses import ADVERTISED_KEYS, MESH_GATEWAY, advertised_addresses
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, PeeringServiceMeta, ServiceConnect
from txconsul.records.codec.peer_stream import ADDRESSES, BUNDLE, SERVICE, SERVICES
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.filter import filter_for
from txconsul.records.health import CRITICAL, MAINTENANCE, MAINTENANCE_IDS, PASSING, WARNING, HealthCheck
from txconsul.records.mesh.discovery_chain import DiscoveryTarget
from txconsul.records.mesh.target_instances import health_and_weight, without_unneeded_gateways
from txconsul.records.peer_stream import ExportedInstances, ExportedServiceList, PeeringServerAddresses
from txconsul.records.peering import PeeringTrustBundle
from txconsul.state.db.watches import Key, instances_of_kind, mesh, service, table
from txconsul.state.mesh.exported_chains import exported_chain, exported_to, is_in_mesh, local_targets
from txconsul.state.mesh.exported_services import EXPORTED
from txconsul.state.schema.gateway_kinds import TERMINATING
from txconsul.state.schema.names import ROOTS
from txconsul.state.store import Store

#: The suffix for the service name of mesh gateways that lead to an exported service. Exported services cannot have it.
_PROXY_SUFFIX = "-sidecar-proxy"
#: In increasing order of severity.
_STATUSES = (PASSING, WARNING, CRITICAL)


class ExportedResource(NamedTuple):
    """
    A resource to send to a peer.

    @ivar kind: see L{txconsul.records.codec.peer_stream}.
    @ivar way_to: if the resource is the mesh gateways that lead to a service, its name. It is empty if there are no
        gateways, or if the service is not in the mesh. That is sent too, since the peer may have earlier ones.
    """

    kind: str
    id: str
    way_to: str = ""


ALL_SERVICES = ExportedResource(SERVICES, "exported-service-list")
THE_BUNDLE = ExportedResource(BUNDLE, "roots")
THE_ADDRESSES = ExportedResource(ADDRESSES, "server-addrs")


def resources_of(name: str) -> tuple[ExportedResource, ...]:
    """The resources for a service: its instances, and the gateways that lead to it."""
    return ExportedResource(SERVICE, name), ExportedResource(SERVICE, f"{name}{_PROXY_SUFFIX}", way_to=name)


def resources_of_all(names: tuple[str, ...]) -> list[ExportedResource]:
    """Return the resources for these services, without instances that would replace another's gateways at the peer."""
    taken = {f"{name.lower()}{_PROXY_SUFFIX}" for name in names}
    return [one for name in names for one in resources_of(name) if one.way_to or name.lower() not in taken]


def keys(store: Store, resource: ExportedResource, datacenter: str) -> tuple[Key, ...]:
    """Return the keys to watch for the next change of a resource."""
    if resource.way_to:
        chain = exported_chain(store, resource.way_to, datacenter)
        targets = [] if chain is None else chain.targets.values()
        services = {resource.way_to, *(target.service for target in targets)}
        with_subsets = {target.service for target in targets if target.subset.filter}
        whole_tables = table("config-entries"), table("connect-ca-config")
        instances = *map(mesh, sorted(services)), *map(service, sorted(with_subsets))
        return instances_of_kind(MESH_GATEWAY), *whole_tables, *instances
    if resource.kind == SERVICE:
        return (service(resource.id),)
    if resource.kind == SERVICES:
        return *EXPORTED, table("config-entries"), table("service-virtual-ips")
    return (table(ROOTS), table("connect-ca-config")) if resource.kind == BUNDLE else ADVERTISED_KEYS


def present_state(store: Store, peer: str, resource: ExportedResource, datacenter: str) -> Record:
    """
    Return the record to send to a peer for the present state of a resource.

    @param peer: the peer's local name.
    @param datacenter: the name of this cluster's datacenter.
    @raise InvalidRequest: there are no addresses for the peer to call.
    """
    if resource.way_to:
        return ExportedInstances(nodes=_gateways(store, peer, resource.way_to, datacenter))
    if resource.kind == SERVICE:
        instances = store.catalog.check_service_nodes(resource.id)[1]
        return ExportedInstances(
            nodes=tuple([_exported_instance(instance) for instance in instances if _is_exported(instance)])
        )
    if resource.kind == SERVICES:
        # Protobuf cannot have a name that is not UTF-8, and the list must reach the peer without it.
        names = [name for name in exported_to(store, peer) if name.encode(errors="ignore").decode() == name]
        return ExportedServiceList(services=tuple(names))
    if resource.kind == BUNDLE:
        return _trust_bundle(store)
    return PeeringServerAddresses(addresses=advertised_addresses(store))


def _trust_bundle(store: Store) -> PeeringTrustBundle:
    configuration = store.tables.ca_config.rows.get("")
    return PeeringTrustBundle(
        trust_domain="" if configuration is None else trust_domain(configuration.cluster_id),
        root_pems=tuple([root.root_cert for _, root in sorted(store.tables.ca_roots.rows.items())]),
    )


# ---- services ----


def _is_exported(instance: CheckServiceNode) -> bool:
    """Proxies and gateways are not exported."""
    service = instance.service
    return service is not None and not service.kind and not service.service.endswith(_PROXY_SUFFIX)


def _exported_instance(instance: CheckServiceNode) -> CheckServiceNode:
    """Return a copy of an instance for a peer: without data that is only valid here, and with one combined check."""
    node, service = instance.node, instance.service
    assert node is not None
    assert service is not None
    addresses = {tag: address for tag, address in (service.tagged_addresses or {}).items() if tag != "consul-virtual"}
    return CheckServiceNode(
        node=replace(node, create_index=0, modify_index=0),
        service=replace(
            service,
            connect=ServiceConnect(),
            proxy=ConnectProxyConfig(),
            tagged_addresses=addresses or None,
            create_index=0,
            modify_index=0,
        ),
        checks=_combined_checks(instance) if instance.checks else None,
    )


def _gateways(store: Store, peer: str, name: str, datacenter: str) -> tuple[CheckServiceNode, ...]:
    """
    Return the mesh gateways as proxies of the service, with the metadata that the peer's proxies need. They are
    critical while no target of the service has a healthy instance, so that the peer's proxies fail over.
    """
    configuration = store.tables.ca_config.rows.get("")
    chain = exported_chain(store, name, datacenter) if is_in_mesh(store, name) else None
    if configuration is None or chain is None:
        return ()
    domain, targets = trust_domain(configuration.cluster_id), local_targets(chain, datacenter)
    identities = [str(ServiceID(domain, datacenter, name)), str(GatewayID(domain, datacenter))]
    if chain.protocol not in HTTP_LIKE:  # gateways pass TLS through, so the peer sees the certificates of the targets
        identities += [str(ServiceID(domain, datacenter, target.service)) for target in targets]
    meta = PeeringServiceMeta(
        sni=(exported_name(domain, peer, name),), spiffe_id=tuple(dict.fromkeys(identities)), protocol=chain.protocol
    )
    is_healthy = any(_has_healthy_instance(store, target) for target in targets)
    proxies = []
    for number, gateway in enumerate(store.catalog.instances_of_kind(MESH_GATEWAY)):
        exported = _exported_instance(gateway)
        assert exported.service is not None
        proxy = ConnectProxyConfig(destination_service_name=name, destination_service_id=f"{name}-instance-{number}")
        service = NodeService(
            kind="connect-proxy",
            service=f"{name}{_PROXY_SUFFIX}",
            id=f"{name}{_PROXY_SUFFIX}-instance-{number}",
            proxy=proxy,
            address=exported.service.address,
            tagged_addresses=exported.service.tagged_addresses,
            port=exported.service.port,
            weights=exported.service.weights,
            connect=ServiceConnect(peer_meta=meta),
        )
        checks = (*(gateway.checks or ()), *(() if is_healthy else (HealthCheck(status=CRITICAL),)))
        instance = CheckServiceNode(node=exported.node, service=service, checks=checks)
        proxies.append(replace(instance, checks=_combined_checks(instance) if checks else None))
    return tuple(proxies)


def _has_healthy_instance(store: Store, target: DiscoveryTarget) -> bool:
    """Return whether a mesh gateway can send traffic to this target. An unusable subset filter gives False."""
    subset, name = target.subset, target.service.lower()

    def is_healthy(instance: CheckServiceNode) -> bool:
        return health_and_weight(instance, only_passing=subset.only_passing)[0]

    def read_instances() -> list[CheckServiceNode]:
        return filter_for(subset.filter, CheckServiceNode).select(store.catalog.check_service_nodes(name)[1])

    keys = store.tables.mesh_keys(name)
    healthy = filter(is_healthy, map(store.catalog.instance, keys))
    if not subset.filter:
        return next(healthy, None) is not None
    try:
        in_subset = filter_for(subset.mesh_filter(), CheckServiceNode)
        first = next(filter(None, in_subset.select_in_groups(([one] for one in healthy), lambda one: one)), None)
        if first is None or first[0].service is None or first[0].service.kind != TERMINATING:
            return first is not None
        in_mesh = in_subset.select(store.catalog.instances(keys))  # gateways come last, so nothing else is healthy
        return any(map(is_healthy, without_unneeded_gateways(subset, in_mesh, read_instances)))
    except TxconsulError:
        return False


def _combined_checks(instance: CheckServiceNode) -> tuple[HealthCheck, ...]:
    assert instance.node is not None
    assert instance.service is not None
    checks, id = instance.checks or (), instance.service.id or instance.service.service
    status = max([check.status for check in checks if check.status in _STATUSES], key=_STATUSES.index, default=PASSING)
    if any(check.status == MAINTENANCE or check.check_id.startswith(MAINTENANCE_IDS) for check in checks):
        status = CRITICAL  # a peer that runs Consul would take the status "maintenance" for healthy
    return (
        HealthCheck(
            check_id=f"{id}:overall-check",
            name="overall-check",
            status=status,
            node=instance.node.node,
            service_id=id,
            service_name=instance.service.service,
        ),
    )
