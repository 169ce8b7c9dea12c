"""
Encode and decode the RPC response body of each method.

Source: docs/internals/wire/rpc.md, section 6.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from txconsul.api.methods.ui import ServiceRows, merge_services, node_rows, topologies
from txconsul.api.rpc.bodies import TYPED_MARK, EmptyReply, IndexedReply, RecordReply, ValueReply
from txconsul.basics.steps import Steps, finish
from txconsul.door.read_responses import ReadResponse
from txconsul.records.acl.objects import ACLRole, ACLTemplatedPolicyVariables, ACLToken
from txconsul.records.acl.requests import ACLTokenBatchResponse
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode, Node, NodeServices
from txconsul.records.catalog.services import NodeService
from txconsul.records.catalog.usage import ServiceUsage
from txconsul.records.codec import typed_msgpack
from txconsul.records.codec.gomsgpack import BadMessage, LazyConverter, decoder, encoder, from_wire
from txconsul.records.codec.msgpack_pieces import StepReader
from txconsul.records.config_entry.exported_services import ResolvedExportedService
from txconsul.records.consul_rpc_bodies import NodeServiceList
from txconsul.records.field_declarations import Kind, Shape
from txconsul.records.kv.keys import DirEntry
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain
from txconsul.records.mesh.federation import FederationState
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.intentions import Intention
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.operator.raft import READ_REPLICA, AutopilotServer, AutopilotState
from txconsul.records.txn import TxnReadResponse, TxnResponse
from txconsul.records.ui import InstanceDump, NodeInfo, ServiceNeighbours
from txconsul.rpc.call import Body

# ---- plain values ----


def _string(value: object) -> str:
    """@raise BadMessage: it is not a string."""
    if type(value) is not bytes:
        raise BadMessage(f"expected a string, found {type(value).__name__}")
    return value.decode("utf-8", "surrogateescape")


def _require_list(value: object) -> list[object]:
    """@raise BadMessage: it is neither a list nor nil."""
    if value is not None and type(value) is not list:
        raise BadMessage(f"expected a list, found {type(value).__name__}")
    return value or []


def _require_map(value: object) -> dict[bytes, object]:
    """@raise BadMessage: it is neither a map nor nil."""
    if value is not None and type(value) is not dict:
        raise BadMessage(f"expected a map, found {type(value).__name__}")
    return value or {}


def _strings(value: object) -> list[str]:
    return [_string(item) for item in _require_list(value)]


def _unchanged(value: object, request: object = None) -> object:
    return value


def _optional(record: type[Record]) -> Shape:
    return Shape(Kind.RECORD, record, True)


def _list_of(record: type[Record]) -> Shape:
    return Shape(Kind.LIST, _optional(record), False)


def _map_of(shape: Shape) -> Shape:
    return Shape(Kind.MAP, shape, False)


def _without_nil[V: Record](rows: Iterable[V | None]) -> list[V]:
    """The rows that are not nil."""
    return [*filter(None, rows)]


def records(record: type[Record]) -> ValueReply:
    """The encoding of a reply that is a list of records, without query metadata."""
    shape = _list_of(record)
    return ValueReply(
        lambda value, request: encoder(shape)(value), lambda value, request: _without_nil(decoder(shape)(value))
    )


NOTHING = EmptyReply()
#: An empty reply that the HTTP API returns as C{{}}.
NO_FIELDS = EmptyReply({})
#: A reply that is always nil.
NIL = ValueReply(lambda value, request: None, lambda value, request: None)
STRING = ValueReply(_unchanged, lambda value, request: _string(value))
STRINGS = ValueReply(_unchanged, lambda value, request: _strings(value))
READ_STRING = ValueReply(_unchanged, lambda value, request: _string(value), is_read=True)

#: Whether a write was applied.
DONE = ValueReply(_unchanged, lambda value, request: value is True)
#: Conditional writes of keys. As in Consul, the reply to other writes is false although they were applied.
_CONDITIONAL = frozenset({"cas", "delete-cas", "lock", "unlock"})
CHANGED = ValueReply(
    lambda value, request: value is True and request.op in _CONDITIONAL,
    lambda value, request: value is True if request.op in _CONDITIONAL else None,
)
#: The reply to a write of the autopilot configuration. As in Consul, it is false without check-and-set.
SETTINGS_WRITTEN = ValueReply(
    lambda value, request: request.cas and value is True, lambda value, request: value is True or not request.cas
)
#: The ID of a session that was created.
SESSION_WRITTEN = ValueReply(
    lambda value, request: value if request.op == "create" else "",
    lambda value, request: _string(value) if request.op == "create" else request.session.id,
)


# ---- values with query metadata ----


def rows(field: str, record: type[Record], none_is_nil: bool = False, **constants: object) -> IndexedReply:
    """
    The encoding of a reply with a list of records and the query metadata.

    @param none_is_nil: encode an empty list as nil, as Consul does in some replies.
    """
    outward = (lambda rows: rows or None) if none_is_nil else _unchanged
    return IndexedReply(field, _list_of(record), outward, _without_nil, constants, by_items=True)


def row(field: str, record: type[Record]) -> IndexedReply:
    """The encoding of a reply with the query metadata and a record, or nil if there is none."""
    return IndexedReply(field, _optional(record))


def _row_in_list(field: str, record: type[Record], **constants: object) -> IndexedReply:
    """The encoding of a reply with the query metadata and a list of one record, or nil if there is none."""
    return IndexedReply(
        field,
        _list_of(record),
        lambda row: None if row is None else (row,),
        lambda rows: rows[0] if rows else None,
        constants,
    )


ENTRY = _row_in_list("Entries", DirEntry)
KEYS = IndexedReply("Keys", Shape(Kind.LIST, Shape(Kind.BYTES, bytes, False), False), inward=list, by_items=True)
SERVICES = IndexedReply(
    "Services",
    _map_of(Shape(Kind.LIST, Shape(Kind.SCALAR, str, False), False)),
    inward=lambda services: {name: list(tags) for name, tags in services.items()},
    by_items=True,
)
SERVICE_NAMES_BY_PEER = IndexedReply(
    "Services",
    _map_of(_list_of(ServiceName)),
    lambda by_peer: {peer: [ServiceName(name=name) for name in names] for peer, names in by_peer.items()},
    lambda by_peer: {peer: [service.name for service in _without_nil(names)] for peer, names in by_peer.items()},
)
SERVICE_NAMES = IndexedReply(
    "Services",
    _list_of(ServiceName),
    lambda services: [ServiceName(name=name) for name in sorted(services)],
    lambda names: {service.name: [] for service in _without_nil(names)},
)
CHAIN = IndexedReply(
    "Chain", Shape(Kind.RECORD, CompiledDiscoveryChain, False), lambda chains: chains[0], lambda chain: [chain]
)

NODE_SERVICES = IndexedReply(
    "NodeServices",
    _optional(NodeServices),
    lambda value: None if value is None else NodeServices(node=value[0], services=value[1]),
    lambda body: None if body is None or body.node is None else (body.node, body.services or {}),
)


def _node_list_to_wire(value: tuple[Node, dict[str, NodeService]] | None) -> NodeServiceList:
    return NodeServiceList() if value is None else NodeServiceList(node=value[0], services=tuple(value[1].values()))


def _node_list_from_wire(body: NodeServiceList | None) -> tuple[Node, dict[str, NodeService]] | None:
    if body is None or body.node is None:
        return None
    return body.node, {service.id: service for service in body.services or ()}


NODE_SERVICE_LIST = IndexedReply("NodeServices", _optional(NodeServiceList), _node_list_to_wire, _node_list_from_wire)


class _NodeDump(IndexedReply):
    """All nodes as rows of the UI, the imported ones last. Only Consul's servers send these in C{ImportedDump}."""

    def decode(self, body: bytes, request: Record) -> ReadResponse:
        return super().decode(body, request) if body[:1] == TYPED_MARK else finish(self.decode_in_steps(body))

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        if body[:1] == TYPED_MARK:
            return (yield from super().decode_in_steps(body))
        reader, names = StepReader(body), (b"Dump", b"ImportedDump")
        fields, lists = yield from reader.fields(dict.fromkeys(names, self._decode_value))
        reader.end()
        return self._read_response([row for name in names for row in lists.get(name, ())], fields)


NODE_DUMP = _NodeDump(
    "Dump",
    _list_of(NodeInfo),
    lambda rows: _without_nil([row.record for row in rows]),
    lambda infos: node_rows(_without_nil(infos)),
    {"ImportedDump": None},
    by_items=True,
    long_items=True,
)
NODE_INFO = _row_in_list("Dump", NodeInfo, ImportedDump=None)


class _UIServices(RecordReply):
    """All instances that another server returned, as rows of the UI."""

    def decode(self, body: bytes, request: Record) -> ReadResponse:
        response: ReadResponse = finish(self.decode_in_steps(body))
        return response

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        """Sum up the instances by service while they are decoded, so that they are never all in memory."""
        summaries = ServiceRows()
        summaries_by_peer: defaultdict[str, ServiceRows] = defaultdict(ServiceRows)

        def add_up(instances: Iterable[CheckServiceNode | None]) -> tuple[()]:
            summaries.add(_without_nil(instances))
            return ()

        def add_up_imported(instances: Iterable[CheckServiceNode | None]) -> tuple[()]:
            for instance in _without_nil(instances):
                if instance.node is not None:
                    summaries_by_peer[instance.node.peer_name.lower()].add((instance,))
            return ()

        reader = StepReader(body, typed_msgpack.decoder_of_both)  # much faster than the default
        fields, lists = yield from reader.fields(
            {
                b"Nodes": lambda reader: reader.items(_list_of(CheckServiceNode), add_up),
                b"ImportedNodes": lambda reader: reader.items(_list_of(CheckServiceNode), add_up_imported),
                b"Gateways": lambda reader: reader.items(_list_of(GatewayService), _without_nil),
            }
        )
        reader.end()
        response = self._with_metadata(from_wire(self._record)(fields))
        local_rows = yield from summaries.rows(lists.get(b"Gateways", ()))
        imported_rows = []
        for peer in summaries_by_peer.values():
            imported_rows += yield from peer.rows(())
        return replace(response, value=(yield from merge_services(local_rows, imported_rows)))


class _ServiceDump(RecordReply):
    """Leaves the index and the last contact out of the value, where the agent cache would take them for a change."""

    def _with_metadata(self, value: InstanceDump) -> ReadResponse[InstanceDump]:
        response: ReadResponse[InstanceDump] = super()._with_metadata(value)
        return replace(response, value=replace(value, index=0, last_contact=0))


SERVICE_DUMP = _ServiceDump(InstanceDump)
UI_SERVICES = _UIServices(InstanceDump)

_NEIGHBOURS = Shape(Kind.RECORD, ServiceNeighbours, False)
_TOPOLOGY_CONSTANTS = {"FilteredByACLs": False}

SERVICE_TOPOLOGY = IndexedReply("ServiceTopology", _NEIGHBOURS, constants=_TOPOLOGY_CONSTANTS)
UI_TOPOLOGY = IndexedReply(
    "ServiceTopology", _NEIGHBOURS, inward=lambda found: finish(topologies(found)), constants=_TOPOLOGY_CONSTANTS
)

INTENTIONS = rows("Intentions", Intention, DataOrigin="")
#: The list of all intentions also says that they are config entries.
ALL_INTENTIONS = rows("Intentions", Intention, DataOrigin="config")
INTENTION_MATCHES = IndexedReply(
    "Matches", Shape(Kind.LIST, _list_of(Intention), False), inward=lambda matches: [*map(_without_nil, matches)]
)


def _with_variables[R: (ACLToken, ACLRole)](record: R) -> R:
    """
    Give empty variables to the templated policies that have none. The hash stays the same.

    Without them, a secondary datacenter's leader that runs Consul crashes when it replicates the record. Its reads are
    stale, and their replies are never typed, so other readers need no change.
    """
    if not record.templated_policies:
        return record
    empty = ACLTemplatedPolicyVariables()
    filled = [replace(one, template_variables=one.template_variables or empty) for one in record.templated_policies]
    return replace(record, templated_policies=tuple(filled))


class _Roles(IndexedReply):
    def encode(self, response: ReadResponse, request: Any) -> Body:
        if request.options.allow_stale:
            response = response.with_value([*map(_with_variables, response.value)])
        return super().encode(response, request)


class _TokenBatch(RecordReply):
    def encode(self, response: Any, request: Any) -> Body:
        if request.options.allow_stale and response.value.tokens:
            tokens = tuple(map(_with_variables, response.value.tokens))
            response = response.with_value(replace(response.value, tokens=tokens))
        return super().encode(response, request)


ROLES = _Roles("Roles", _list_of(ACLRole), lambda roles: roles or None, _without_nil, by_items=True)
TOKEN_BATCH = _TokenBatch(ACLTokenBatchResponse)

FEDERATION_STATE = row("State", FederationState)
FEDERATION_STATES = rows("States", FederationState)
MESH_GATEWAYS = IndexedReply(
    "DatacenterNodes",
    _map_of(_list_of(CheckServiceNode)),
    inward=lambda gateways: {datacenter: _without_nil(instances) for datacenter, instances in gateways.items()},
)
EXPORTED_SERVICES = rows("Services", ResolvedExportedService)


def _server_to_wire(server: AutopilotServer) -> dict[str, object]:
    return {
        "Health": {"Healthy": server.healthy, "StableSince": server.stable_since},
        "Server": {
            "Address": server.address,
            "Ext": None,
            "ID": server.id,
            "IsLeader": server.status == "leader",
            "Meta": server.meta,
            "Name": server.name,
            "NodeStatus": server.node_status,
            "NodeType": server.node_type,
            "RaftVersion": 3,
            "Version": server.version,
            **({"RedundancyZone": server.redundancy_zone} if server.redundancy_zone else {}),
        },
        "State": server.status,
        "Stats": {"LastContact": server.last_contact, "LastIndex": server.last_index, "LastTerm": server.last_term},
    }


_read_server = LazyConverter(from_wire, AutopilotServer)


def _server_from_wire(value: object) -> AutopilotServer:
    """Decode a server of autopilot's state, whose fields are spread over several maps."""
    fields = _require_map(value)
    parts = {
        **_require_map(fields.get(b"Health")),
        **_require_map(fields.get(b"Stats")),
        **_require_map(fields.get(b"Server")),
    }
    server: AutopilotServer = _read_server({**parts, b"Status": fields.get(b"State")})
    return replace(server, read_replica=server.node_type == READ_REPLICA)


def _autopilot_to_wire(state: AutopilotState, request: Record) -> dict[str, object]:
    return {
        "Ext": None,
        "FailureTolerance": state.failure_tolerance,
        "Healthy": state.healthy,
        "Leader": state.leader,
        "Servers": {id: _server_to_wire(server) for id, server in state.servers.items()},
        "Voters": state.voters,
        **(_zones_to_wire(state) if state.redundancy_zones else {}),
    }


def _zones_to_wire(state: AutopilotState) -> dict[str, object]:
    """Fields that agents of Consul ignore."""
    return {
        "OptimisticFailureTolerance": state.optimistic_failure_tolerance,
        "RedundancyZones": {
            name: {"FailureTolerance": zone.failure_tolerance, "Servers": zone.servers, "Voters": zone.voters}
            for name, zone in state.redundancy_zones.items()
        },
    }


_read_autopilot = LazyConverter(from_wire, AutopilotState)


def _autopilot_from_wire(value: object, request: Record) -> AutopilotState:
    fields = _require_map(value)
    state: AutopilotState = _read_autopilot({**fields, b"Servers": None})
    servers = {_string(id): _server_from_wire(server) for id, server in _require_map(fields.get(b"Servers")).items()}
    replicas = tuple([id for id, server in servers.items() if server.read_replica])
    optimistic = max(state.optimistic_failure_tolerance, state.failure_tolerance)  # it is sent only with zones
    return replace(state, servers=servers, read_replicas=replicas, optimistic_failure_tolerance=optimistic)


AUTOPILOT_STATE = ValueReply(_autopilot_to_wire, _autopilot_from_wire)


#: How much is registered, by datacenter.
USAGE = IndexedReply("Usage", _map_of(Shape(Kind.RECORD, ServiceUsage, False)), inward=dict)


class TxnRead:
    """The encoding of the reply to a read-only transaction. The method's value is C{(response, whether it ran)}."""

    _whole = RecordReply(TxnReadResponse)

    def encode(self, result: ReadResponse[tuple[TxnResponse, bool]], request: Record) -> Body:
        """Encode the results and errors. A transaction that was refused before it ran has no query metadata."""
        response, carried_out = result.value
        value = TxnReadResponse(errors=response.errors, results=response.results)
        if not carried_out:
            return self._whole.encode(value, request)
        whole: ReadResponse = replace(result, value=value)
        return self._whole.encode(whole, request)

    def decode(self, body: bytes, request: Record) -> object:
        return self._result(self._whole.decode(body, request))

    def decode_in_steps(self, body: bytes) -> Steps[Any]:
        return self._result((yield from self._whole.decode_in_steps(body)))

    def _result(self, result: ReadResponse) -> ReadResponse:
        """Convert a decoded reply to the method's result. An index of 0 means that the transaction did not run."""
        response = TxnResponse(errors=result.value.errors, results=result.value.results)
        return replace(result, index=result.index or 1, value=(response, result.index > 0))
