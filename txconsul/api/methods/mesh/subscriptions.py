"""The subscriptions of Python programs in the mesh. Consul has no such method."""

from __future__ import annotations

from collections.abc import Iterator

from twisted.internet.defer import Deferred

from txconsul.door.agent_context import require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, server
from txconsul.errors import BadRequest, PermissionDenied
from txconsul.language.go.quote import quote
from txconsul.records.mesh import subscriptions as kinds
from txconsul.records.mesh.subscriptions import SUBSCRIPTIONS_MAX, MeshSubscribeRequest

_DENIALS_MAX = 5
_NAMED_KINDS = (kinds.LEAF, kinds.INTENTIONS, kinds.DEFAULT_POLICY, kinds.INSTANCES, kinds.CHAIN, *kinds.ENTRY_KINDS)


@server("Agent.MeshSubscribe", MeshSubscribeRequest, Rule.AGENT)
def subscribe(
    server: DoorContext, request: MeshSubscribeRequest, authorizer: Authorizer
) -> Iterator[bytes | Deferred[bytes]]:
    """
    Return a response body with the values of some subscriptions, and each change.

    The token must be that of a service whose certificate is among them. Each value also needs the permission of its
    own route; without it, the stream has an error in its place.
    """
    _require_own_service(authorizer, [one.name for one in request.subscriptions if one.kind == kinds.LEAF])
    if len(request.subscriptions) > SUBSCRIPTIONS_MAX:
        raise BadRequest(f"A stream has at most {SUBSCRIPTIONS_MAX} subscriptions")
    for one in request.subscriptions:
        if one.kind != kinds.ROOTS and not (one.kind in _NAMED_KINDS and one.name):
            raise BadRequest(f"A subscription of the kind {quote(one.kind[:40])} is unknown, or has no name")
    return require_part(server.agent.subscribe, "This server has no services in the mesh")(request)


def _require_own_service(authorizer: Authorizer, services: list[str]) -> None:
    """Require the permission to write one of some services. The error names the first ones."""
    if not any(authorizer.may("write", "service", name) for name in services):
        denials = []
        for name in services[:_DENIALS_MAX] or [""]:
            try:
                authorizer.require("write", "service", name)
            except PermissionDenied as error:
                denials.append(str(error))
        raise PermissionDenied("; ".join(denials)) if denials else BadRequest("A stream needs a service's certificate")
