"""
Converts the resources received from a peer into changes of its imported catalog. Unchanged data is not written.

Source: Consul's documentation of cluster peering.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from msgspec.structs import replace

from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode, DeregisterRequest, RegisterRequest, registration_of
from txconsul.records.command import Command
from txconsul.records.health import CRITICAL, MAINTENANCE, HealthCheck
from txconsul.state.catalog.reads import Catalog
from txconsul.state.store import Store

Change = tuple[Command, "Record"]
#: The name of a node and the id of its service, in lower case as in the catalog's keys.
Instance = tuple[str, str]


def unknown_services(store: Store, peer: str, names: Iterable[str]) -> list[str]:
    """The imported services of a peer that are not in C{names}, the list of all that it exports."""
    shared = {name.lower() for name in names}
    shared |= {f"{name}-sidecar-proxy" for name in shared}
    return [name for name in store.of_peer_for_reading(peer).catalog.services()[1] if name.lower() not in shared]


def of_list(store: Store, peer: str, names: Iterable[str]) -> list[Change]:
    """Return the changes that remove all services except C{names} from the catalog imported from a peer."""
    catalog = store.of_peer_for_reading(peer).catalog
    removed_instances = [
        _key(instance)
        for name in unknown_services(store, peer, names)
        for instance in catalog.check_service_nodes(name)[1]
    ]
    return _removals(catalog, peer, removed_instances)


def of_service(store: Store, peer: str, name: str, instances: Iterable[CheckServiceNode]) -> list[Change]:
    """Return the changes that make the imported instances of a peer's service equal to C{instances}."""
    catalog = store.of_peer_for_reading(peer).catalog
    existing = {_key(instance): instance for instance in catalog.check_service_nodes(name)[1]}
    received = {
        _key(instance): _critical_in_maintenance(instance)
        for instance in instances
        if instance.node is not None and instance.service is not None
    }
    changes: list[Change] = []
    for key, instance in received.items():
        present = existing.get(key)
        if present is None or _comparable(present, peer) != _comparable(instance, peer):
            request = replace(_register_request(instance, peer), compares_all_fields=_has_moved(present, instance))
            changes.append((Command.REGISTER, request))
        if present is not None:
            checks = {check.check_id.lower() for check in instance.checks or ()}
            changes += [
                (Command.DEREGISTER, DeregisterRequest(node=key[0], check_id=check.check_id, peer_name=peer))
                for check in present.checks or ()
                if check.check_id.lower() not in checks
            ]
    gone = [key for key in existing if key not in received]
    return changes + _removals(catalog, peer, gone, {node for node, _ in received})


def _has_moved(present: CheckServiceNode | None, received: CheckServiceNode) -> bool:
    """Return whether an imported instance gets another socket path or locality, which need C{compares_all_fields}."""
    return present is not None and _place(present) != _place(received)


def _place(instance: CheckServiceNode) -> tuple[object, ...]:
    assert instance.node is not None
    assert instance.service is not None
    return instance.node.locality, instance.service.locality, instance.service.socket_path


def _critical_in_maintenance(instance: CheckServiceNode) -> CheckServiceNode:
    """Replace the status C{maintenance}, which Consul exports. It would count as healthy."""
    checks = [
        replace(check, status=CRITICAL) if check.status == MAINTENANCE else check for check in instance.checks or ()
    ]
    return replace(instance, checks=tuple(checks))


def _removals(catalog: Catalog, peer: str, gone: list[Instance], keep: Container[str] = ()) -> list[Change]:
    """
    Return the changes that remove the instances in C{gone}, and the nodes that have no other instances.

    @param keep: nodes that stay.
    """
    changes: list[Change] = [
        (Command.DEREGISTER, DeregisterRequest(node=node, service_id=id, peer_name=peer)) for node, id in gone
    ]
    removed = set(gone)
    for node in sorted({node for node, _ in gone if node not in keep}):
        node_services = catalog.node_services(node)[1]
        if node_services is not None and all((node, id.lower()) in removed for id in node_services[1]):
            changes.append((Command.DEREGISTER, DeregisterRequest(node=node, peer_name=peer)))
    return changes


def _key(instance: CheckServiceNode) -> Instance:
    assert instance.node is not None
    assert instance.service is not None
    return instance.node.node.lower(), (instance.service.id or instance.service.service).lower()


def _register_request(instance: CheckServiceNode, peer: str) -> RegisterRequest:
    node, service = instance.node, instance.service
    assert node is not None
    assert service is not None
    checks = tuple([replace(check, peer_name=peer) for check in instance.checks or ()]) or None
    request = registration_of(node, service=replace(service, peer_name=peer), check=None)
    return replace(request, peer_name=peer, checks=checks, create_index=0, modify_index=0)


def _comparable(instance: CheckServiceNode, peer: str) -> tuple[object, ...]:
    """The received data of an instance, without local indexes and derived fields."""
    node, service = instance.node, instance.service
    assert node is not None
    assert service is not None
    return (
        replace(node, peer_name=peer, partition="", create_index=0, modify_index=0),
        replace(service, peer_name=peer, create_index=0, modify_index=0),
        frozenset([_check_fields(check) for check in instance.checks or ()]),
    )


def _check_fields(check: HealthCheck) -> tuple[str, ...]:
    return check.check_id, check.name, check.status, check.notes, check.output
