"""
The table of RPC methods: how requests and replies of the door's methods stand in a message.

Most rows follow from the declaration of the method, which names its reply. Here are only those whose request or reply
has a form of its own, and those with another name on the wire. Methods without a row are not served to others.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from types import NoneType

from txconsul.door.method_registry import Reply, Row, Rows
from txconsul.endpoints.methods import METHODS as ENDPOINTS
from txconsul.records.acl.requests import ACLAuthorizationResponse
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import DatacenterMap
from txconsul.records.config_entry.requests import ConfigEntryDeleteResponse
from txconsul.records.mesh.certificate_requests import CASignRequest, SignedResponse
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.raft.status import RaftStats
from txconsul.rpc_api import config_entry_bodies, replies, requests
from txconsul.rpc_api.bodies import RecordReply, ReplyForm, RequestForm


@dataclass(frozen=True, slots=True)
class Method:
    """
    One method.

    @ivar name: the name of the endpoint's method.
    @ivar wire: the name in Consul's protocol; empty if it is the same.
    @ivar served: whether this server accepts calls with this name. If not, another method does, and this one is only
        for calls to other servers.
    """

    name: str
    request: RequestForm
    reply: ReplyForm
    wire: str = ""
    served: bool = True

    @property
    def wire_name(self) -> str:
        """The name in Consul's protocol."""
        return self.wire or self.name


_VALUES: dict[type, ReplyForm] = {str: replies.TEXT, bool: replies.DONE, NoneType: replies.NOTHING}


@cache
def _request_form(record: type[Record]) -> RequestForm:
    return requests.FORMS.get(record) or RequestForm(record)


def _reply_form(reply: Reply) -> ReplyForm:
    if isinstance(reply, Rows):
        return replies.rows(*reply)
    if isinstance(reply, Row):
        return replies.row(*reply)
    return _VALUES.get(reply) or RecordReply(reply)


def _row(
    name: str, reply: ReplyForm, request: RequestForm | None = None, wire: str = "", *, served: bool = True
) -> Method:
    return Method(name, request or _request_form(ENDPOINTS[name].request), reply, wire, served)


def _declared() -> Iterator[Method]:
    for name, method in ENDPOINTS.items():
        if method.reply is not None:
            yield _row(name, _reply_form(method.reply))


#: Every row.
METHODS = (
    *_declared(),
    _row("ACL.Authorize", replies.records(ACLAuthorizationResponse)),
    _row("Catalog.ListDatacenters", replies.TEXTS, requests.DATACENTERS),
    _row("Catalog.ListServices", replies.SERVICES),
    _row("Catalog.ListServices", replies.SERVICE_NAMES, wire="Catalog.ServiceList"),
    _row("Catalog.NodeServices", replies.NODE_SERVICES),
    _row("Catalog.NodeServices", replies.NODE_SERVICE_LIST, wire="Catalog.NodeServiceList"),
    _row("Catalog.VirtualIPForService", replies.ANSWERED_TEXT),
    _row("ConfigEntry.Apply", replies.DONE, config_entry_bodies.CHANGE),
    _row("ConfigEntry.Delete", RecordReply(ConfigEntryDeleteResponse), config_entry_bodies.CHANGE),
    _row("ConfigEntry.Get", config_entry_bodies.ENTRY),
    _row("ConfigEntry.List", config_entry_bodies.ENTRIES),
    _row("ConfigEntry.ListAll", config_entry_bodies.ALL_ENTRIES),
    _row("ConfigEntry.ResolvedExportedServices", replies.EXPORTED_SERVICES),
    _row("ConfigEntry.ResolveServiceConfig", config_entry_bodies.RESOLVED),
    _row("ConnectCA.ConfigurationSet", replies.NIL),
    _row("Coordinate.ListDatacenters", replies.records(DatacenterMap), requests.NOBODY),
    _row("DiscoveryChain.Get", replies.CHAIN),
    _row("FederationState.Get", replies.FEDERATION_STATE),
    _row("FederationState.List", replies.FEDERATION_STATES),
    _row("FederationState.ListMeshGateways", replies.MESH_GATEWAYS),
    _row("Intention.Get", replies.INTENTIONS),
    _row("Intention.List", replies.ALL_INTENTIONS),
    _row("Intention.Match", replies.INTENTION_MATCHES),
    _row("Internal.ExportedServicesForPeer", replies.rows("Services", ServiceName), requests.OF_PEER),
    _row("Internal.GatewayIntentions", replies.INTENTIONS, requests.DESTINATION),
    _row("Internal.ServiceDump", replies.SERVICE_DUMP),
    _row("Internal.ServiceTopology", replies.SERVICE_TOPOLOGY),
    _row("KVS.Apply", replies.CHANGED),
    _row("KVS.Get", replies.ENTRY),
    _row("KVS.ListKeys", replies.KEYS),
    _row("Operator.AutopilotSetConfiguration", replies.SETTINGS_WRITTEN),
    _row("Operator.AutopilotState", replies.AUTOPILOT_STATE),
    _row("Operator.RaftRemovePeerByAddress", replies.NO_FIELDS),
    _row("Operator.RaftRemovePeerByID", replies.NO_FIELDS),
    _row("Operator.Usage", replies.USAGE),
    _row("Session.Apply", replies.SESSION_WRITTEN),
    _row("Status.Peers", replies.TEXTS),
    _row("Status.Ping", replies.NOTHING, requests.NOBODY),
    _row("Status.RaftStats", RecordReply(RaftStats), requests.NOBODY),
    _row("Txn.Read", replies.TxnRead()),
    _row("UI.Node", replies.NODE_INFO, wire="Internal.NodeInfo"),
    _row("UI.Nodes", replies.NODE_DUMP, wire="Internal.NodeDump"),
    # Called on other servers only: their reply becomes what the method returns here.
    _row("UI.Services", replies.UI_SERVICES, requests.OF_PEER, wire="Internal.ServiceDump", served=False),
    _row("UI.Topology", replies.UI_TOPOLOGY, wire="Internal.ServiceTopology", served=False),
)


def _by_wire(rows: Iterable[Method]) -> dict[str, Method]:
    return {row.wire_name: row for row in rows if row.served}


def _by_name(rows: Iterable[Method]) -> dict[str, Method]:
    """Of several rows of one name, the first is used to call others."""
    by_name: dict[str, Method] = {}
    for row in rows:
        by_name.setdefault(row.name, row)
    return by_name


#: What is served, by the name on the wire.
SERVED = _by_wire(METHODS)
#: How each of the door's methods is called on other servers.
ASKED = _by_name(METHODS)
#: What is served only to agents that have no certificate yet.
WITHOUT_CERTIFICATE = _by_wire([_row("AutoEncrypt.Sign", RecordReply(SignedResponse), RequestForm(CASignRequest))])
