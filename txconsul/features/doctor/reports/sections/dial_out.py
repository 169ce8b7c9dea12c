"""What the doctor's report says about a server's control connections."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from txconsul.agent.dial_out.status import LinkStatus, ServerLink
from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import wan_name_of
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.features.doctor.reports.reporter import ReportRequest, ReportSection, Sign
from txconsul.gossip.addresses import BadAddress, address_of, parse
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import public_text
from txconsul.records.operator.doctor import AgentReport
from txconsul.records.operator.wan_connections import ControlLink, DialOutReport
from txconsul.serf.messages import MemberStatus


@dataclass
class DialOutSection(ReportSection):
    """Reports the control connections with the servers of other datacenters, if any datacenter only dials out."""

    configuration: AgentConfiguration
    pools: Pools
    status: Callable[[], LinkStatus]

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the state of each control connection, and the addresses that cannot follow the primary."""
        configuration, status = self.configuration, self.status()
        if not status.closed:
            return AgentReport()
        report = DialOutReport(
            closed=tuple(sorted(status.closed)),
            dials_out=configuration.datacenter in status.closed,
            has_setting=configuration.dial_out,
            links=tuple(map(self._control_link, status.servers)),
            fixed_addresses=_only_addresses(configuration.retry_join_wan) if configuration.dial_out else (),
        )
        return AgentReport(dial_out=report)

    def signs(self) -> list[Sign]:
        """Return a sign for each datacenter with a copied server, or without any control connection."""
        links = self.status().servers
        copied = {link.datacenter for link in links if link.copy_host or link.own_copy_host or link.is_copy}
        cut_off = {link.datacenter for link in links} - {link.datacenter for link in links if link.is_connected}
        return [*[("copy", name) for name in sorted(copied)], *[("control", name) for name in sorted(cut_off)]]

    def _control_link(self, link: ServerLink) -> ControlLink:
        wan = self.pools.wan
        member = None if wan is None else wan.core.members.get(wan_name_of(link.node, link.datacenter))
        return ControlLink(
            datacenter=link.datacenter,
            node=link.node,
            is_connected=link.is_connected,
            age=int(link.seconds * SECOND),
            is_alive=member is not None and member.status is MemberStatus.ALIVE,
            error=link.error and public_text(link.error),
            copy_host=link.copy_host,
            is_copy=link.is_copy,
            own_copy_host=link.own_copy_host,
            is_host_shared=link.is_host_shared,
        )


def _only_addresses(entries: Sequence[str]) -> tuple[str, ...]:
    """
    Return the entries of C{retry_join_wan} if each is an IP address, and otherwise none.

    >>> _only_addresses(["192.0.2.1", "[fd00::1]:8302"]), _only_addresses(["192.0.2.1", "office.example.com"])
    (('192.0.2.1', '[fd00::1]:8302'), ())
    """
    try:
        return tuple(entries) if all(address_of(parse(entry, 0).host) for entry in entries) else ()
    except BadAddress:  # the settings of a provider, which finds new addresses as a name does
        return ()
