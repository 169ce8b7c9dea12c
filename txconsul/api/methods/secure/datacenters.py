"""Operator.ForgetDatacenter: ends the trust in a secured datacenter. Consul has no such method."""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.secure.errors import CannotForgetDatacenter, require_secured
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.records.secure.datacenters import ForgetDatacenterRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


def _to_primary(request: ForgetDatacenterRequest, server: ServerContext) -> ForgetDatacenterRequest:
    if server.secure is None or not server.primary or request.datacenter not in ("", server.status.datacenter):
        return request
    if request.name == server.primary:
        raise CannotForgetDatacenter(
            f"{CannotForgetDatacenter.text}: {request.name} is the primary datacenter. Promote another one first"
        )
    return replace(request, datacenter=server.primary)


@server("Operator.ForgetDatacenter", ForgetDatacenterRequest, Rule.WRITE, redirect=_to_primary, reply=NoneType)
async def forget(server: ServerContext, request: ForgetDatacenterRequest, authorizer: Authorizer) -> None:
    """
    Make all datacenters stop trusting the datacenter that the request names. The caller needs C{acl:write}, as for
    inviting a datacenter.
    """
    authorizer.require("write", "acl")
    await require_secured(server.secure).datacenters.forget(request.name)
