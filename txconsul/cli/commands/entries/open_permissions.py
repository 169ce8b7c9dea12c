"""Warns of intentions whose unmatched requests are allowed, although a wildcard denies their caller."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.command_call import Call
from txconsul.codec.json import from_json
from txconsul.records.mesh.intentions import Intention
from txconsul.records.mesh.open_permissions import CURE, open_permissions

#: The most intentions that the warning names.
_NAMES_MAX = 5


def warn_of_open_permissions(call: Call, client: APIClient, is_concerned: Callable[[Intention], bool]) -> None:
    """Warn of the intentions with open permissions that C{is_concerned} selects. Say nothing if a request fails."""
    with suppress(ApiError):
        response = client.call("GET", "/v1/connect/intentions")
        found = [*filter(is_concerned, open_permissions(from_json(Intention, one) for one in response.objects()))]
        if found and (_intention_policy(client) or response.headers.get("x-consul-default-acl-policy")) == "allow":
            names = ", ".join(f"{one.source_name} => {one.destination_name}" for one in found[:_NAMES_MAX])
            call.print_error(
                f"WARNING: {names}{' and others' * (len(found) > _NAMES_MAX)}: requests that match no permission get"
                f" the default policy, which allows them. The wildcard's deny does not apply to them. {CURE}"
            )


def _intention_policy(client: APIClient) -> str:
    """Return the agent's C{default_intention_policy}; empty if it has none, or the token may not read it."""
    with suppress(ApiError):
        settings = client.call("GET", "/v1/agent/self").fields().get("DebugConfig") or {}
        return str(settings.get("DefaultIntentionPolicy") or "")
    return ""
