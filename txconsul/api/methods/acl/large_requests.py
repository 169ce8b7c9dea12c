"""Decides whether a token may send a large request, before that is decoded."""

from __future__ import annotations

from txconsul.acl.resource_types import CLUSTER_WIDE, NAMED
from txconsul.door.authorizer import Authorizer, TokenAuthorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, server
from txconsul.errors import PermissionDenied
from txconsul.records.acl.requests import LargeRequest

_ALL = ("service", *NAMED, "intention", *CLUSTER_WIDE)


@server("Agent.AuthorizeLarge", LargeRequest, Rule.AGENT)
def authorize_large(server: DoorContext, request: LargeRequest, authorizer: Authorizer) -> None:
    """@raise PermissionDenied: the token may write no resource of the request's types."""
    if not isinstance(authorizer, TokenAuthorizer):
        return
    resources = request.resources or _ALL
    if not any(authorizer.decision.may_any_name("write", resource, "") for resource in resources):
        refusal = str(authorizer.refusal("write", resources[0], "")).removesuffix(".")
        raise PermissionDenied(f"{refusal}. A request of this size needs a permission to write.")
