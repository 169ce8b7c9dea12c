"""
The table of RPC methods: how the requests and replies of each method are encoded.

Most rows follow from the declaration of the method, which names its reply. Here are only those whose request or reply
has a form of its own, and those with another name on the wire. Methods without a row are not served to others.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from types import NoneType
from typing import Never

from txconsul.api.methods import peering, txn, ui
from txconsul.api.methods.acl import queries
from txconsul.api.methods.all_methods import METHODS as DECLARED
from txconsul.api.methods.catalog import coordinates
from txconsul.api.methods.catalog import reads as catalog
from txconsul.api.methods.kv import keys, sessions
from txconsul.api.methods.mesh import (
    ca,
    central_config,
    config_entries,
    discovery_chain,
    federation,
    gateways,
    intentions,
)
from txconsul.api.methods.operator import cluster, status
from txconsul.api.rpc import config_entry_bodies, replies, requests
from txconsul.api.rpc.bodies import RecordReply, ReplyForm, RequestForm
from txconsul.door import method_registry
from txconsul.door.method_registry import Reply, RowReply, Rows
from txconsul.door.rate_limits import kinds_of
from txconsul.records.acl.requests import ACLAuthorizationResponse
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import DatacenterMap
from txconsul.records.config_entry.requests import ConfigEntryDeleteResponse
from txconsul.records.mesh.certificate_requests import CASignRequest, SignedResponse
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.raft.status import RaftStats


@dataclass(frozen=True, slots=True)
class RPCMethod:
    """
    The name and the encoding of one RPC method.

    @ivar name: the name of the method.
    @ivar wire_name: the name in Consul's protocol.
    @ivar served: whether this server accepts calls with this name. If not, another method does, and this one is only
        for calls to other servers.
    """

    name: str
    request: RequestForm
    reply: ReplyForm
    wire_name: str
    served: bool = True

    def __post_init__(self) -> None:
        """Refuse a read that would lose its index on the way to a client agent."""
        reply = self.reply
        if isinstance(DECLARED.get(self.name), method_registry.Read) and (
            not reply.has_metadata if isinstance(reply, RecordReply) else reply in _VALUES.values()
        ):
            raise TypeError(f"the reply of {self.name} needs a record with index, known_leader and last_contact")


_VALUES: dict[type, ReplyForm] = {str: replies.STRING, bool: replies.DONE, NoneType: replies.NOTHING}
#: The replies that have their declared structure, but other values for Consul's replication.
_REPLICATED: dict[str, ReplyForm] = {"ACL.RoleList": replies.ROLES, "ACL.TokenBatchRead": replies.TOKEN_BATCH}


@cache
def _request_form(record: type[Record]) -> RequestForm:
    return requests.FORMS.get(record) or RequestForm(record)


def _reply_form(reply: Reply) -> ReplyForm:
    if isinstance(reply, Rows):
        return replies.rows(*reply)
    if isinstance(reply, RowReply):
        return replies.row(*reply)
    return _VALUES.get(reply) or RecordReply(reply)


def _row(
    method: method_registry.Method[Never, object],
    reply: ReplyForm,
    request: RequestForm | None = None,
    wire: str = "",
    *,
    served: bool = True,
) -> RPCMethod:
    request = request or _request_form(DECLARED[method.name].request)
    return RPCMethod(method.name, request, reply, wire or method.name, served)


def _rows_from_declarations() -> Iterator[RPCMethod]:
    for method in DECLARED.values():
        if method.reply is not None:
            reply = _REPLICATED.get(method.name) or _reply_form(method.reply)
            yield RPCMethod(method.name, _request_form(method.request), reply, method.name)


#: Every row.
METHODS = (
    *_rows_from_declarations(),
    _row(queries.authorize, replies.records(ACLAuthorizationResponse)),
    _row(queries.authorize_any, replies.records(ACLAuthorizationResponse)),
    _row(catalog.datacenters, replies.STRINGS, requests.DATACENTERS),
    _row(catalog.services, replies.SERVICES),
    _row(catalog.services, replies.SERVICE_NAMES, wire="Catalog.ServiceList"),
    _row(catalog.node_services, replies.NODE_SERVICES),
    _row(catalog.node_service_list, replies.NODE_SERVICE_LIST),
    _row(gateways.virtual_ip_for_service, replies.READ_STRING),
    _row(config_entries.apply, replies.DONE, config_entry_bodies.CHANGE),
    _row(config_entries.delete, RecordReply(ConfigEntryDeleteResponse), config_entry_bodies.CHANGE),
    _row(config_entries.validate, replies.STRING, config_entry_bodies.CHANGE),
    _row(config_entries.get, config_entry_bodies.ENTRY),
    _row(config_entries.list_, config_entry_bodies.ENTRIES),
    _row(config_entries.list_all, config_entry_bodies.ALL_ENTRIES),
    _row(config_entries.exported_services, replies.EXPORTED_SERVICES),
    _row(central_config.resolve_service_config, config_entry_bodies.RESOLVED),
    _row(ca.set_configuration, replies.NIL),
    _row(coordinates.datacenters, replies.records(DatacenterMap), requests.NOBODY),
    _row(discovery_chain.get, replies.CHAIN),
    _row(federation.get, replies.FEDERATION_STATE),
    _row(federation.list_, replies.FEDERATION_STATES),
    _row(federation.mesh_gateways, replies.MESH_GATEWAYS),
    _row(intentions.get, replies.INTENTIONS),
    _row(intentions.list_, replies.ALL_INTENTIONS),
    _row(intentions.match, replies.INTENTION_MATCHES),
    _row(peering.exported_chains, replies.SERVICE_NAMES_BY_PEER),
    _row(ui.exported_services, replies.rows("Services", ServiceName), requests.OF_PEER),
    _row(ui.gateway_intentions, replies.INTENTIONS, requests.DESTINATION),
    _row(ui.service_dump, replies.SERVICE_DUMP),
    _row(ui.neighbours, replies.SERVICE_TOPOLOGY),
    _row(keys.apply, replies.CHANGED),
    _row(keys.get, replies.ENTRY),
    _row(keys.list_keys, replies.KEYS),
    _row(cluster.set_autopilot_settings, replies.SETTINGS_WRITTEN),
    _row(cluster.autopilot_state, replies.AUTOPILOT_STATE),
    _row(cluster.remove_by_address, replies.NO_FIELDS),
    _row(cluster.remove_by_id, replies.NO_FIELDS),
    _row(cluster.usage, replies.USAGE),
    _row(sessions.apply, replies.SESSION_WRITTEN),
    _row(status.peers, replies.STRINGS),
    _row(status.ping, replies.NOTHING, requests.NOBODY),
    _row(status.raft_stats, RecordReply(RaftStats), requests.NOBODY),
    _row(txn.read_all, replies.TxnRead()),
    _row(ui.node, replies.NODE_INFO, wire="Internal.NodeInfo"),
    _row(ui.nodes, replies.NODE_DUMP, wire="Internal.NodeDump"),
    # Called on other servers only: their reply becomes what the method returns here.
    _row(ui.services, replies.UI_SERVICES, requests.OF_PEER, wire="Internal.ServiceDump", served=False),
    _row(ui.topology, replies.UI_TOPOLOGY, wire="Internal.ServiceTopology", served=False),
)


def _by_wire(rows: Iterable[RPCMethod]) -> dict[str, RPCMethod]:
    return {row.wire_name: row for row in rows if row.served}


def _by_name(rows: Iterable[RPCMethod]) -> dict[str, RPCMethod]:
    """Index the rows by method name. Of several with one name, the first is used to call other servers."""
    by_name: dict[str, RPCMethod] = {}
    for row in rows:
        by_name.setdefault(row.name, row)
    return by_name


#: What is served, by the name on the wire.
SERVED = _by_wire(METHODS)
#: How each of the door's methods is called on other servers.
CALLED = _by_name(METHODS)
#: What C{ExcludeEndpoints} of a C{rate-limit} entry can name: also the methods that a server gets only by HTTP or gRPC.
METHOD_NAMES = frozenset({*SERVED, *kinds_of(DECLARED)})
#: What is served only to agents that have no certificate yet.
WITHOUT_CERTIFICATE = _by_wire(
    [_row(ca.sign_agent_certificate, RecordReply(SignedResponse), RequestForm(CASignRequest))]
)
#: One more such method. It does not go through the door; see C{txconsul.agent.auto_config.server}.
AUTO_CONFIG = "AutoConfig.InitialConfiguration"
