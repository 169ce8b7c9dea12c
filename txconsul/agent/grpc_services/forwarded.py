"""The public gRPC methods that are also served at the server port, since Consul's agents forward them by gRPC."""

from __future__ import annotations

from txconsul.agent.grpc_services.acl import ACLService
from txconsul.agent.grpc_services.connect_ca import ConnectCAService
from txconsul.agent.grpc_services.leadership import operator_methods
from txconsul.door.door_context import DoorContext
from txconsul.door.rate_limits import RateLimiter
from txconsul.net.grpc.server import Serve


def forwarded_methods(door: RateLimiter, agent: DoorContext) -> dict[str, Serve]:
    """The methods, by their paths."""
    return {**ACLService(door).methods(), **ConnectCAService(door, agent).methods(), **operator_methods(door)}
