"""
A client of Consul's HTTP API: blocking, and for Twisted and asyncio (layer 6). See docs/client.md.

Each name is imported when it is used, so that the blocking client loads neither Twisted nor asyncio. A new name needs a
line for type checkers, and one in the table.
"""

from __future__ import annotations

from importlib import import_module

TYPE_CHECKING = False
if TYPE_CHECKING:
    from txconsul.client.administration.acl import AccessControlAPI as AccessControlAPI
    from txconsul.client.administration.acl import LinkInfo as LinkInfo
    from txconsul.client.administration.acl import NodeIdentityInfo as NodeIdentityInfo
    from txconsul.client.administration.acl import PolicyAPI as PolicyAPI
    from txconsul.client.administration.acl import PolicyInfo as PolicyInfo
    from txconsul.client.administration.acl import RoleAPI as RoleAPI
    from txconsul.client.administration.acl import RoleInfo as RoleInfo
    from txconsul.client.administration.acl import ServiceIdentityInfo as ServiceIdentityInfo
    from txconsul.client.administration.acl import TokenAPI as TokenAPI
    from txconsul.client.administration.acl import TokenInfo as TokenInfo
    from txconsul.client.administration.config_entries import ConfigAPI as ConfigAPI
    from txconsul.client.administration.config_entries import ConfigEntryInfo as ConfigEntryInfo
    from txconsul.client.administration.intentions import IntentionAPI as IntentionAPI
    from txconsul.client.administration.intentions import IntentionInfo as IntentionInfo
    from txconsul.client.administration.snapshots import SnapshotAPI as SnapshotAPI
    from txconsul.client.client import BlockingClient as BlockingClient
    from txconsul.client.client import Client as Client
    from txconsul.client.election import Election as Election
    from txconsul.client.endpoint import ServiceEndpoint as ServiceEndpoint
    from txconsul.client.errors import ClientError as ClientError
    from txconsul.client.errors import Closed as Closed
    from txconsul.client.errors import EventsLost as EventsLost
    from txconsul.client.errors import FailedOperation as FailedOperation
    from txconsul.client.errors import InvalidValue as InvalidValue
    from txconsul.client.errors import LockLost as LockLost
    from txconsul.client.errors import NotAcquired as NotAcquired
    from txconsul.client.errors import Refused as Refused
    from txconsul.client.errors import TransactionFailed as TransactionFailed
    from txconsul.client.errors import Unreachable as Unreachable
    from txconsul.client.errors import Unsupported as Unsupported
    from txconsul.client.keys.entries import Entry as Entry
    from txconsul.client.keys.events import Event as Event
    from txconsul.client.keys.events import Events as Events
    from txconsul.client.keys.pages import Scan as Scan
    from txconsul.client.keys.transactions import Transaction as Transaction
    from txconsul.client.kv import KV as KV
    from txconsul.client.locks import Lock as Lock
    from txconsul.client.mesh.accepting import IMeshTransport as IMeshTransport
    from txconsul.client.mesh.client_endpoint import MeshClientEndpoint as MeshClientEndpoint
    from txconsul.client.mesh.server_endpoint import MeshServerEndpoint as MeshServerEndpoint
    from txconsul.client.operations import Asynchronous as Asynchronous
    from txconsul.client.operations import Blocking as Blocking
    from txconsul.client.reads import ResultList as ResultList
    from txconsul.client.registered_server import RegisteredServer as RegisteredServer
    from txconsul.client.registration import Registration as Registration
    from txconsul.client.semaphores import Semaphore as Semaphore
    from txconsul.client.services import Instance as Instance
    from txconsul.client.services import Services as Services
    from txconsul.client.sessions import Sessions as Sessions
    from txconsul.client.watch import Watch as Watch

#: The module of each public name.
_MODULES = {
    "AccessControlAPI": "administration.acl",
    "LinkInfo": "administration.acl",
    "NodeIdentityInfo": "administration.acl",
    "PolicyAPI": "administration.acl",
    "PolicyInfo": "administration.acl",
    "RoleAPI": "administration.acl",
    "RoleInfo": "administration.acl",
    "ServiceIdentityInfo": "administration.acl",
    "TokenAPI": "administration.acl",
    "TokenInfo": "administration.acl",
    "ConfigAPI": "administration.config_entries",
    "ConfigEntryInfo": "administration.config_entries",
    "IntentionAPI": "administration.intentions",
    "IntentionInfo": "administration.intentions",
    "SnapshotAPI": "administration.snapshots",
    "BlockingClient": "client",
    "Client": "client",
    "Election": "election",
    "ServiceEndpoint": "endpoint",
    "ClientError": "errors",
    "Closed": "errors",
    "InvalidValue": "errors",
    "LockLost": "errors",
    "NotAcquired": "errors",
    "Refused": "errors",
    "Unreachable": "errors",
    "KV": "kv",
    "Entry": "keys.entries",
    "EventsLost": "errors",
    "FailedOperation": "errors",
    "TransactionFailed": "errors",
    "Unsupported": "errors",
    "Event": "keys.events",
    "Events": "keys.events",
    "Scan": "keys.pages",
    "Semaphore": "semaphores",
    "Transaction": "keys.transactions",
    "Lock": "locks",
    "IMeshTransport": "mesh.accepting",
    "MeshClientEndpoint": "mesh.client_endpoint",
    "MeshServerEndpoint": "mesh.server_endpoint",
    "Asynchronous": "operations",
    "Blocking": "operations",
    "ResultList": "reads",
    "RegisteredServer": "registered_server",
    "Registration": "registration",
    "Instance": "services",
    "Services": "services",
    "Sessions": "sessions",
    "Watch": "watch",
}

if not TYPE_CHECKING:
    __all__ = sorted(_MODULES)

    def __getattr__(name):
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)

    def __dir__():
        return sorted({*globals(), *_MODULES})
