"""What the commands of the mesh need to know about their agent."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from txconsul.cli.api_client import ApiError
from txconsul.cli.command_call import Call
from txconsul.connect.proxy_listeners import uses_ipv6


def wants_dual_stack(call: Call) -> bool:
    """Whether the environment asks for IPv6, as that of Consul's Helm chart does."""
    return call.environment.get("CONSUL_DUAL_STACK", "").lower() == "true"


class OwnAgent:
    """The agent of a command. It is asked at most once, and only if that is needed."""

    def __init__(self, call: Call) -> None:
        self._call = call

    @cached_property
    def description(self) -> dict[str, Any] | None:
        """The response of C{/v1/agent/self}; None if the token may not read it. @raise ApiError: another error."""
        error_prefix = "Error asking the agent where it listens for Envoys"
        response = self._call.client().call("GET", "/v1/agent/self", allowed=(200, 403), error_prefix=error_prefix)
        return None if response.status == 403 else response.fields()

    def setting(self, name: str) -> Any:
        """A value of its C{DebugConfig}; None if it cannot be read, or if the agent hides it as a file's content."""
        with suppress(ApiError):
            value = ((self.description or {}).get("DebugConfig") or {}).get(name)
            return None if "${file:" in str(value) else value
        return None

    def is_dual_stack(self, registration: Mapping[str, Any]) -> bool:
        """Whether a proxy uses IPv6 beside IPv4. If the agent's C{bind_addr} is unknown, the registration decides."""
        if wants_dual_stack(self._call):
            return True
        bound = self.setting("BindAddr")
        return uses_ipv6(registration) if bound is None else ":" in bound
