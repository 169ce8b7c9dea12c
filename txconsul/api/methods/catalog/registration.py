"""
Catalog: how nodes, services and checks are registered and deregistered. They are validated and completed before the
command is proposed.

Source: Consul's documentation of the catalog HTTP API.
"""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

import msgspec

from txconsul.api.methods.acl.write_permissions import WritePermissions, require_service_write
from txconsul.api.methods.catalog.check_updates import after_registration
from txconsul.api.methods.catalog.large_removals import before_deregistration, before_registration
from txconsul.api.methods.mesh import envoy_customizations
from txconsul.api.methods.mesh.service_validation import check_service
from txconsul.api.methods.mixed_servers import NamedPorts, may_compare_all_fields
from txconsul.api.methods.new_capitals import validate_new_names
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, write
from txconsul.errors import InvalidRequest
from txconsul.language.uuids import UUID_TEXT
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest, node_of
from txconsul.records.catalog.services import NodeService, with_default_port
from txconsul.records.command import Command
from txconsul.records.health import HealthCheck, HealthCheckDefinition
from txconsul.serf.server_members import OLDEST_RELEASE

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

_ANY_ADDRESSES = frozenset({"0.0.0.0", "::", "[::]"})
_UUID_LENGTH = 36


def refuse_peer(action: str, *peer_names: str) -> None:
    """@raise InvalidRequest: a write names a cluster peer. Only the leader writes what peers export."""
    if any(peer_names):
        raise InvalidRequest(f"cannot {action} requests with PeerName in them")


def prepare_node(store: Store, name: str, node_id: str) -> None:
    """@raise InvalidRequest: the node has no name, or an ID that is no UUID."""
    if not name:
        raise InvalidRequest("Must provide node")
    validate_node_id(store, node_id)


def validate_node_id(store: Store, id: str) -> None:
    """
    Refuse a malformed ID, with which Consul's servers would apply a command differently.

    @raise InvalidRequest: it is no UUID, and no earlier release has stored it.
    """
    if id and not UUID_TEXT.fullmatch(id) and store.tables.node_by_id(id) is None:
        problem = "is improperly formatted" if len(id) == _UUID_LENGTH else "string is wrong length"
        raise InvalidRequest(f"Bad node ID: uuid {problem}")


def prepare_service(service: NodeService) -> NodeService:
    """
    A service with its defaults: the ID is the name if there is none. The default of named ports is also the port,
    since Consul's servers apply the command without the named ones.

    @raise InvalidRequest: the name is missing, no client could reach the address, or a rule of the mesh is broken.
    """
    check_service(service)
    if not service.service:
        if not service.id:
            raise InvalidRequest("Must provide service name (Service.Service)")
        raise InvalidRequest("Must provide service name (Service.Service) when service ID is provided")
    if service.address in _ANY_ADDRESSES:
        raise InvalidRequest("Invalid service address")
    service = with_default_port(service)
    return service if service.id else msgspec.structs.replace(service, id=service.service)


def check_type(definition: HealthCheckDefinition) -> str:
    """The type of check that a definition describes; empty for none."""
    if definition.interval > 0:
        for kind in _INTERVAL_KINDS:
            if getattr(definition, _FIELDS.get(kind, kind)):
                return kind
    if definition.ttl > 0:
        return "ttl"
    return "alias" if definition.alias_node or definition.alias_service else ""


#: Types of checks with an interval, in the order in which a definition is read.
_INTERVAL_KINDS = ("grpc", "http", "tcp", "udp", "docker", "script", "h2ping", "os_service")
_FIELDS = {"docker": "docker_container_id", "script": "script_args", "h2ping": "h2_ping"}


def prepare_check(check: HealthCheck, node: str) -> HealthCheck:
    """A check with its defaults: the ID is the name, and the node that of the request."""
    defaults: dict[str, str] = {}
    if not check.check_id and check.name:
        defaults["check_id"] = check.name
    if not check.node:
        defaults["node"] = node
    return msgspec.structs.replace(check, **defaults) if defaults else check


@write(
    "Catalog.Register",
    RegisterRequest,
    Command.REGISTER,
    before=before_registration,
    follow_up=after_registration,
    timer="catalog.register",
    reply=NoneType,
)
def register(store: Store, request: RegisterRequest, authorizer: Authorizer, leader: LeaderContext) -> RegisterRequest:
    """Register a node, a service on it, or checks."""
    parts = (request, request.service, request.check, *(request.checks or ()))
    refuse_peer("register", *[part.peer_name for part in parts if part is not None])
    prepare_node(store, request.node, request.id)
    if not request.address and not request.skip_node_update:
        raise InvalidRequest("Must provide address if SkipNodeUpdate is not set")
    service = None if request.service is None else prepare_service(request.service)
    if service is not None:  # as in Consul, the error names the service rather than the node
        require_service_write(authorizer, service)
    requested_checks = request.checks or ()
    if request.check is not None:
        requested_checks = (*requested_checks, request.check)
    checks = tuple([_with_type(prepare_check(check, request.node)) for check in requested_checks if check is not None])
    permissions = WritePermissions(store, leader.pending, authorizer)
    node = node_of(request)
    # a token that may write a service need not be able to write its node
    if leader.pending.changes_node(store, node, request.skip_node_update):
        permissions.require_node_update(node)
    if service is not None:
        permissions.require_service(request.node, service)
        envoy_customizations.require_in_catalog(store, leader, authorizer, request.node, service)
    for check in checks:
        _validate_check(store, request.node, service, check)
        permissions.require_check(check)
    validate_new_names(store, request.node, service, checks)
    if service is not None:
        service = NamedPorts(store, leader).service_to_propose(request.node, service)
    present = None if service is None else store.catalog.service(request.node, service.id)
    changes_locality = _changes_locality(store, request, service, present)
    # Even a path that equals the stored one is marked, since a pending write may replace that.
    has_socket = service is not None and bool(service.socket_path or (present is not None and present.socket_path))
    return msgspec.structs.replace(
        request,
        service=service,
        check=None,
        checks=checks or None,
        token="",
        updates_locality=changes_locality and not leader.servers_before(OLDEST_RELEASE),
        compares_all_fields=has_socket and may_compare_all_fields(leader),
    )


def _changes_locality(
    store: Store, request: RegisterRequest, service: NodeService | None, present: NodeService | None
) -> bool:
    """Return whether a registered node, or the C{present} version of a service, gets another locality."""
    node = None if request.skip_node_update else store.tables.nodes.rows.get(request.node.lower())
    if node is not None and node.locality != request.locality:
        return True
    return service is not None and present is not None and present.locality != service.locality


def _with_type(check: HealthCheck) -> HealthCheck:
    """The check with its type, if its definition shows it."""
    kind = "" if check.type else check_type(check.definition)
    return msgspec.structs.replace(check, type=kind) if kind else check


def _validate_check(store: Store, node: str, service: NodeService | None, check: HealthCheck) -> None:
    """@raise InvalidRequest: the check is of another node, or of a service that the node does not have."""
    if check.node.lower() != node.lower():
        raise InvalidRequest(
            f"Node '{check.node}' for check '{check.check_id}' doesn't match register request node '{node}'"
        )
    if not check.service_id or (service is not None and service.id == check.service_id):
        return
    other = store.catalog.service(node, check.service_id)
    if other is None or other.id != check.service_id:  # as in Consul, letter case counts here
        raise InvalidRequest(f"Unknown service ID '{check.service_id}' for check ID '{check.check_id}'")


@write(
    "Catalog.Deregister",
    DeregisterRequest,
    Command.DEREGISTER,
    before=before_deregistration,
    timer="catalog.deregister",
    reply=NoneType,
)
def deregister(
    store: Store, request: DeregisterRequest, authorizer: Authorizer, leader: LeaderContext
) -> DeregisterRequest | NoCommit:
    """Deregister a check, a service with its checks, or a node with everything on it."""
    if not request.node:
        raise InvalidRequest("Must provide node")
    refuse_peer("deregister", request.peer_name)
    permissions = WritePermissions(store, leader.pending, authorizer)
    # agents remove their services and checks with the token for their node
    if not permissions.may_write_node(request.node):
        _authorize_deregistration(store, request, permissions)
    return msgspec.structs.replace(request, token="", with_node=False)


def _authorize_deregistration(store: Store, request: DeregisterRequest, permissions: WritePermissions) -> None:
    """A token that may write the service may deregister it, even if it may not write the node."""
    if request.service_id:
        if store.catalog.service(request.node, request.service_id) is None:
            raise InvalidRequest(f"Unknown service ID '{request.service_id}'")
        permissions.require_stored_service(request.node, request.service_id)
    elif request.check_id:
        if store.catalog.check(request.node, request.check_id) is None:
            raise InvalidRequest(f"Unknown check ID '{request.check_id}'")
        permissions.require_stored_check(request.node, request.check_id)
    else:
        permissions.require_node(request.node)
