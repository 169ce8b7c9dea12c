"""
A client of Consul's HTTP API: blocking, and for Twisted and asyncio. See docs/client.md.

Each name is imported when it is used, so that the blocking client loads neither Twisted nor asyncio.
"""

lazy from txconsul.client.administration.acl import (
    AccessControlAPI,
    LinkInfo,
    NodeIdentityInfo,
    PolicyAPI,
    PolicyInfo,
    RoleAPI,
    RoleInfo,
    ServiceIdentityInfo,
    TokenAPI,
    TokenInfo,
)
lazy from txconsul.client.administration.config_entries import ConfigAPI, ConfigEntryInfo
lazy from txconsul.client.administration.history import HistoryAPI, HistoryAuthor, HistoryEntry
lazy from txconsul.client.administration.intentions import (
    CallCoverage,
    CallInfo,
    CallListing,
    IntentionAPI,
    IntentionInfo,
)
lazy from txconsul.client.administration.snapshots import SnapshotAPI
lazy from txconsul.client.client import BlockingClient, Client
lazy from txconsul.client.election import Election
lazy from txconsul.client.endpoint import ServiceEndpoint
lazy from txconsul.client.errors import (
    ClientError,
    Closed,
    EventsLost,
    FailedOperation,
    InvalidValue,
    LockLost,
    NotAcquired,
    Refused,
    TransactionFailed,
    Unreachable,
    Unsupported,
)
lazy from txconsul.client.keys.entries import Entry
lazy from txconsul.client.keys.events import Event, Events
lazy from txconsul.client.keys.pages import Scan
lazy from txconsul.client.keys.transactions import Transaction
lazy from txconsul.client.kv import KV
lazy from txconsul.client.locks import Lock
lazy from txconsul.client.mesh.accepting import IMeshTransport
lazy from txconsul.client.mesh.client_endpoint import MeshClientEndpoint
lazy from txconsul.client.mesh.server_endpoint import MeshServerEndpoint
lazy from txconsul.client.operations import Asynchronous, Blocking
lazy from txconsul.client.reads import ResultList
lazy from txconsul.client.registered_server import RegisteredServer
lazy from txconsul.client.registration import Registration
lazy from txconsul.client.semaphores import Semaphore
lazy from txconsul.client.services import Instance, Services
lazy from txconsul.client.sessions import Sessions
lazy from txconsul.client.watch import Watch

__all__ = [
    "KV",
    "AccessControlAPI",
    "Asynchronous",
    "Blocking",
    "BlockingClient",
    "CallCoverage",
    "CallInfo",
    "CallListing",
    "Client",
    "ClientError",
    "Closed",
    "ConfigAPI",
    "ConfigEntryInfo",
    "Election",
    "Entry",
    "Event",
    "Events",
    "EventsLost",
    "FailedOperation",
    "HistoryAPI",
    "HistoryAuthor",
    "HistoryEntry",
    "IMeshTransport",
    "Instance",
    "IntentionAPI",
    "IntentionInfo",
    "InvalidValue",
    "LinkInfo",
    "Lock",
    "LockLost",
    "MeshClientEndpoint",
    "MeshServerEndpoint",
    "NodeIdentityInfo",
    "NotAcquired",
    "PolicyAPI",
    "PolicyInfo",
    "Refused",
    "RegisteredServer",
    "Registration",
    "ResultList",
    "RoleAPI",
    "RoleInfo",
    "Scan",
    "Semaphore",
    "ServiceEndpoint",
    "ServiceIdentityInfo",
    "Services",
    "Sessions",
    "SnapshotAPI",
    "TokenAPI",
    "TokenInfo",
    "Transaction",
    "TransactionFailed",
    "Unreachable",
    "Unsupported",
    "Watch",
]
