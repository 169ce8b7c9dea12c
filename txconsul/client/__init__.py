"""
A client of Consul's HTTP API, for Twisted and asyncio (layer 6).

Only the built-in proxy imports this one, so programs that do not use it pay nothing. See docs/client.md.
"""

from __future__ import annotations

from txconsul.client.client import Client
from txconsul.client.election import Election
from txconsul.client.endpoint import ServiceEndpoint
from txconsul.client.errors import ClientError, InvalidValue, LockLost, NotAcquired, Refused, Unreachable
from txconsul.client.kv import KV, Entry
from txconsul.client.locks import Lock
from txconsul.client.registration import RegisteredServer, Registration
from txconsul.client.services import Instance, Services
from txconsul.client.sessions import Sessions
from txconsul.client.watch import Watch

__all__ = [
    "KV",
    "Client",
    "ClientError",
    "Election",
    "Entry",
    "Instance",
    "InvalidValue",
    "Lock",
    "LockLost",
    "NotAcquired",
    "Refused",
    "RegisteredServer",
    "Registration",
    "ServiceEndpoint",
    "Services",
    "Sessions",
    "Unreachable",
    "Watch",
]
