"""
C{DNSService}: the DNS queries that a dataplane passes on, with its token.

Source: Consul's public protobuf definitions.
"""

from __future__ import annotations

from google.protobuf.message import Message
from twisted.internet.defer import Deferred

from txconsul.agent.grpc_services.calls import Request, unary
from txconsul.api.dns.server import DNSServer
from txconsul.errors import BadRequest
from txconsul.net.grpc.server import Serve
from txconsul.records.codec.protobuf import build_message, declare_messages
from txconsul.records.query import Context

_MESSAGES = declare_messages(
    "hashicorp.consul.dns", "QueryRequest: 1 msg bytes, 2 protocol int32\nQueryResponse: 1 msg bytes"
)
#: How the dataplane received the query. A response for UDP is truncated.
_TCP, _UDP = 1, 2


def dns_methods(dns: DNSServer) -> dict[str, Serve]:
    """The methods, by their paths. A query without a token has the agent's token for DNS."""

    async def query(request: Request, context: Context) -> Message:
        if request.protocol not in (_TCP, _UDP):
            raise BadRequest("protocol must be PROTOCOL_TCP or PROTOCOL_UDP")
        server = dns.with_token(context.token) if context.token else dns
        response = server.respond(request.msg, request.protocol == _UDP, context.source)
        if response is None:
            raise BadRequest("msg is not a DNS query")
        if isinstance(response, Deferred):
            result: Deferred[bytes] = Deferred()  # cancelling it leaves the lookup running, as for other DNS clients
            response.chainDeferred(result)
            response = await result
        return build_message(_MESSAGES["QueryResponse"], msg=response)

    return {"/hashicorp.consul.dns.DNSService/Query": unary(_MESSAGES["QueryRequest"], query)}
