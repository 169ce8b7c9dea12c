"""Compares this agent's C{acl.enabled} with that of the servers, which gossip shows."""

from __future__ import annotations

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.records.operator.client_problems import ACLS_OFF
from txconsul.remedies.settings import enable_acls
from txconsul.serf.outputs import Event, EventKind, MemberEvent


class ServersWithACLs:
    """
    Warns that this agent has ACLs disabled, for as long as any server has ACLs enabled. A failed server counts too.
    """

    def __init__(self, warnings: AgentWarnings) -> None:
        """Begin with no known servers. The warning will be added to C{warnings}."""
        self._warnings = warnings
        self._servers: set[tuple[object, str]] = set()

    def on_event(self, pool: object, event: Event) -> None:
        """
        Track which servers have ACLs enabled, as gossip events show. While any such server is known, warn that this
        agent has ACLs disabled.

        Events of the WAN pool add the servers of other datacenters.
        """
        if not isinstance(event, MemberEvent):
            return
        member, was_known = event.member, bool(self._servers)
        has_acls = member.tags.get("role") == "consul" and member.tags.get("acls") == "1"
        if has_acls and event.kind not in (EventKind.LEAVE, EventKind.REAP):
            self._servers.add((pool, member.name))
        else:
            self._servers.discard((pool, member.name))
        if not self._servers:
            self._warnings.remove(ACLS_OFF)
        elif not was_known:
            self._warnings.add(
                ACLS_OFF,
                f"acl.enabled is true at server {member.name}, and false here: this agent asks for no tokens."
                f" {enable_acls()}",
            )
