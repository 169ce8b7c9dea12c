"""Compares a client agent's default for intentions with that of the servers, which their replies to reports show."""

from __future__ import annotations

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.local.local_state import LocalState
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.records.operator.client_problems import MISSING_INTENTION_POLICY
from txconsul.remedies.settings import deny_connections_by_default

#: The kinds of proxies that apply intentions. Other gateways leave that to the proxy of the destination.
_ENFORCING_KINDS = ("connect-proxy", "terminating-gateway")


class PolicyComparison:
    """
    Warns while this agent's proxies or native services allow connections that the servers deny by default. An agent
    with a C{default_intention_policy} of its own has no warning, since that is a choice and no omission.

    @ivar is_needed: whether the agent had such a proxy or service at the last L{refresh}.
    """

    def __init__(self, configuration: AgentConfiguration, local: LocalState, warnings: AgentWarnings) -> None:
        """Begin without a warning."""
        self._is_omitted = not configuration.default_intention_policy and configuration.acl.default_policy == "allow"
        self._local = local
        self._warnings = warnings
        self.is_needed = False

    def refresh(self) -> None:
        """Look for a proxy or native service that allows by default. If there is none, end the warning."""
        self.is_needed = self._is_omitted and any(
            not entry.deleted and (entry.service.kind in _ENFORCING_KINDS or entry.service.connect.native)
            for entry in self._local.services.values()
        )
        if not self.is_needed:
            self._warnings.remove(MISSING_INTENTION_POLICY)

    def compare(self, servers_policy: str) -> None:
        """Start or end the warning, given the policy in a server's latest reply."""
        if self.is_needed and servers_policy == "deny":
            self._warnings.add(
                MISSING_INTENTION_POLICY,
                "The servers deny connections without an intention, but this agent's proxies and native services allow"
                " them: neither default_intention_policy nor acl.default_policy is deny here."
                f" {deny_connections_by_default()}",
            )
        else:
            self._warnings.remove(MISSING_INTENTION_POLICY)
