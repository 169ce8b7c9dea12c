"""Find out whether a server talks to other datacenters without TLS, for its log and for the doctor."""

from __future__ import annotations

from twisted.logger import Logger

from txconsul.agent.links import Links
from txconsul.agent.pools.pools import Pools
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.gossip.pool import GossipPool
from txconsul.interfaces import ISecureNetwork
from txconsul.records.operator.doctor import WAN_CALLS, WAN_GOSSIP
from txconsul.remedies.settings import encrypt_wan_link
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent, MembersChanged
from txconsul.transports.context import AgentTLS


class WANEncryption:
    """
    Warns once about a WAN link without TLS: at the start if the configuration is for several datacenters, otherwise
    when the first server of another one joins. A shared key counts as encryption of gossip.
    """

    _log = Logger("txconsul.agent")

    def __init__(self, configuration: AgentConfiguration, links: Links, pools: Pools, tls: AgentTLS) -> None:
        """@param links: the networks as the transports returned them."""
        self._configuration = configuration
        self._links = links
        self._wan = pools.wan
        self._tls = tls
        self._is_configured = bool(
            configuration.retry_join_wan
            or configuration.primary_datacenter != configuration.datacenter
            or configuration.origins.get("transports.wan")
        )
        self._has_warned = False
        if self._wan is None:
            return
        pools.listen(self._on_event)
        if self._is_configured:
            pools.when_open().addCallback(lambda _: self._warn())

    def unencrypted(self) -> tuple[str, ...]:
        """Return the kinds of traffic to other datacenters that are not encrypted; none without such a datacenter."""
        if self._wan is None or self._wan.node is None:
            return ()
        if self._configuration.connect.enable_mesh_gateway_wan_federation:
            return ()
        if not self._is_configured and not any(map(self._is_remote, self._wan.core.members)):
            return ()
        traffic = []
        configuration = self._configuration
        if not ISecureNetwork.providedBy(self._links.wan_calls) and not self._tls.outgoing(configuration.datacenter):
            traffic.append(WAN_CALLS)
        has_key = self._wan.keyring is not None and configuration.encrypt_verify_outgoing
        if not ISecureNetwork.providedBy(self._links.wan_gossip) and not has_key:
            traffic.append(WAN_GOSSIP)
        return tuple(traffic)

    def _is_remote(self, member: Member) -> bool:
        return member.status is not MemberStatus.LEFT and member.tags.get("dc") != self._configuration.datacenter

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if pool is not self._wan or not isinstance(event, MemberEvent | MembersChanged):
            return
        members = (event.member,) if isinstance(event, MemberEvent) else event.members
        if event.kind is EventKind.JOIN and any(map(self._is_remote, members)):
            self._warn()

    def _warn(self) -> None:
        traffic = () if self._has_warned else self.unencrypted()
        if traffic:
            self._has_warned = True
            self._log.warn(
                "The WAN link has no TLS, so others can read and change its {traffic}. {remedy}",
                traffic=" and ".join(traffic),
                remedy=encrypt_wan_link(traffic),
            )
