"""
C{ACLService}: login and logout. The door forwards them to the leader of the datacenter that they name.

Source: Consul's public protobuf definitions.
"""

from __future__ import annotations

from google.protobuf.message import Message
from msgspec.structs import replace

from txconsul.agent.grpc_services.calls import Request, unary, with_status
from txconsul.api.methods.acl.login import login, logout
from txconsul.door.method_registry import call_method
from txconsul.errors import BadRequest, InvalidRequest, PermissionDenied, is_acl_not_found
from txconsul.interfaces import ICaller
from txconsul.language.go.quote import quote
from txconsul.net.grpc.server import GRPCError, Serve, StatusCode
from txconsul.records.acl.requests import ACLLoginParams, ACLLoginRequest, ACLLogoutRequest
from txconsul.records.codec.protobuf import build_message, declare_messages
from txconsul.records.query import Context

_MESSAGES = declare_messages(
    "hashicorp.consul.acl",
    """
LoginRequest: 1 auth_method, 2 bearer_token, 3 meta map, 6 datacenter
LoginResponse: 1 token LoginToken
LoginToken: 1 accessor_id, 2 secret_id
LogoutRequest: 1 token, 2 datacenter
LogoutResponse
""",
)


class ACLService:
    """Both methods ignore the token in the metadata: a client sends its old one there."""

    def __init__(self, door: ICaller) -> None:
        self._door = door

    def methods(self) -> dict[str, Serve]:
        """The methods, by their paths."""
        return {
            "/hashicorp.consul.acl.ACLService/Login": unary(_MESSAGES["LoginRequest"], self._login),
            "/hashicorp.consul.acl.ACLService/Logout": unary(_MESSAGES["LogoutRequest"], self._logout),
        }

    async def _login(self, request: Request, context: Context) -> Message:
        auth = ACLLoginParams(
            auth_method=request.auth_method, bearer_token=request.bearer_token, meta=dict(request.meta) or None
        )
        record = ACLLoginRequest(datacenter=request.datacenter, auth=auth)
        try:
            token = await call_method(self._door.call, login, record, replace(context, token=""))
        except PermissionDenied as error:
            if is_acl_not_found(error):
                raise BadRequest(f"auth method {quote(request.auth_method)} not found") from None
            raise
        except InvalidRequest as error:
            if with_status(error) is error:  # the auth method did not accept the bearer token
                raise GRPCError(StatusCode.UNAUTHENTICATED, str(error)) from None
            raise
        return build_message(
            _MESSAGES["LoginResponse"], token={"accessor_id": token.accessor_id, "secret_id": token.secret_id}
        )

    async def _logout(self, request: Request, context: Context) -> Message:
        if not request.token:
            raise BadRequest("token is required")
        record = ACLLogoutRequest(datacenter=request.datacenter, token=request.token)
        try:
            await call_method(self._door.call, logout, record, replace(context, token=""))
        except PermissionDenied as error:
            if not is_acl_not_found(error):  # a repeated logout succeeds
                raise
        return _MESSAGES["LogoutResponse"]()
