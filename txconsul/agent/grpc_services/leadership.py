"""
C{OperatorService}: Consul's agents transfer leadership with it.

Source: Consul's protobuf definitions.
"""

from __future__ import annotations

from google.protobuf.message import Message

from txconsul.agent.grpc_services.calls import Request, unary
from txconsul.api.methods.operator.cluster import transfer_leader
from txconsul.door.method_registry import call_method
from txconsul.interfaces import ICaller
from txconsul.net.grpc.server import Serve
from txconsul.records.codec.protobuf import build_message, declare_messages
from txconsul.records.operator.raft import TransferLeaderRequest
from txconsul.records.query import Context

_MESSAGES = declare_messages("hashicorp.consul.internal.operator", "Request: 1 id\nResponse: 1 success bool")


def operator_methods(door: ICaller) -> dict[str, Serve]:
    """The methods, by their paths."""

    async def transfer(request: Request, context: Context) -> Message:
        record = TransferLeaderRequest(id=request.id, token=context.token)
        response = await call_method(door.call, transfer_leader, record, context)
        return build_message(_MESSAGES["Response"], success=response.success)

    return {"/hashicorp.consul.internal.operator.OperatorService/TransferLeader": unary(_MESSAGES["Request"], transfer)}
