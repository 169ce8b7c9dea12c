"""
What a server of a secured cluster does for other agents: it serves setup connections, and has the leader's duties.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Iterable
from ipaddress import ip_address
from typing import TYPE_CHECKING

from cryptography import x509
from msgspec.structs import replace
from twisted.application.service import Service

from txconsul.agent.secure.wan_members import WANMembers
from txconsul.connect.ca.agents_authority import chain_problem, fingerprint, server_name
from txconsul.connect.ca.certificate_parsing import BadCertificate, extension
from txconsul.errors import NoLeader, Unavailable
from txconsul.language.host_port import join_address
from txconsul.leader.secure.datacenters import DatacenterAdmission
from txconsul.leader.secure.founding import FoundingDuty
from txconsul.leader.secure.gossip_keys import GossipKeys
from txconsul.leader.secure.invitations import InvitationExpiry, Invitations
from txconsul.leader.secure.name_takeover import NameTakeover
from txconsul.leader.secure.redemption import Redemption
from txconsul.leader.secure.renewal import CredentialsIssuer
from txconsul.leader.secure.replication_token import ReplicationTokenDuty
from txconsul.leader.secure.writer import SecureWriter
from txconsul.metrics.jobs import NoJob
from txconsul.records.secure.cluster import SERVER, Founding, ServerAddresses, ServerCopy
from txconsul.records.secure.invitation import hash_secret
from txconsul.records.secure.setup import REDEEM, RELAY, RENEW, SetupRefused, SetupRequest, SetupResponse
from txconsul.rpc.setup.client import ExpectedServer, SetupIdentity, setup_call
from txconsul.rpc.setup.server import SetupCaller, SetupServer, caller_with_key
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of

if TYPE_CHECKING:
    from txconsul.agent.certificates.internal_tls import InternalTLS
    from txconsul.agent.pools.pools import Pools
    from txconsul.agent.server.port import OwnPort
    from txconsul.agent.server.server import ServerService
    from txconsul.configuration.agent_configuration import AgentConfiguration
    from txconsul.interfaces import INetwork

#: The most requests that a follower passes to the leader at a time. They count towards its limit of connections there.
RELAYS_MAX = 32


class OwnSecrets(typing.Protocol):
    """The interface through which L{SetupService} uses the keys and tokens in a server's file C{secure/agent.json}."""

    @property
    def founding(self) -> Founding | None:
        """
        Return the secrets that this server has generated to set up a new datacenter: a certificate authority, gossip
        keys and ACL tokens.

        Return None if this server is not a datacenter's first server, or once L{founded} has succeeded.
        """

    @property
    def setup_identity(self) -> SetupIdentity:
        """
        Return the private key and the certificate chain that this server presents in TLS to agents that ask it for
        credentials.

        An agent that knows only an old root certificate can still verify the chain, because each root in it is signed
        by the previous root.
        """

    @property
    def server_copy(self) -> ServerCopy | None:
        """
        Return the part of the Raft state that this server also keeps in its file C{secure/agent.json}, or None if the
        file has none.

        That part has three things: the datacenter's certificate authority, a list of admitted servers, and the keys of
        removed agents.
        """

    def founded(self) -> Awaitable[object] | None:
        """
        Record in C{secure/agent.json} that the first setup of the new datacenter is complete. The leader calls this
        when the generated certificate authority and tokens are in the Raft state.
        """


class SetupService(Service):
    """
    Serves the setup connections on which agents redeem invitations and renew their credentials. Create this service
    before the server starts.

    @ivar handlers: the function that handles each kind of request; see L{SetupServer}.
    @ivar setup: the server's end of the connections.
    """

    jobs = NoJob("it serves requests")

    def __init__(
        self,
        server: ServerService,
        writer: SecureWriter,
        port: OwnPort,
        pools: Pools,
        configuration: AgentConfiguration,
        network: INetwork,
        own: OwnSecrets,
        tls: InternalTLS,
    ) -> None:
        """
        Register the handlers of setup requests at the server port, and add the leader's duties for the founding,
        invitations, gossip keys and the replication token.

        @param network: reaches the server ports of the datacenter.
        """
        self._server, self._pools, self._configuration = server, pools, configuration
        self._network, self._own, self._tls = network, own, tls
        self._relays = 0
        self.writer = writer
        self.wan = WANMembers(pools, configuration, network, writer)
        writer.datacenters = datacenters = DatacenterAdmission(writer, self.wan.own_servers)
        writer.invitations = Invitations(writer, self.addresses, datacenters)
        self.issuer = CredentialsIssuer(writer, lambda: own.server_copy, self.addresses)
        writer.takeover = takeover = NameTakeover(writer)
        self.redemption = Redemption(writer, self.issuer, self._members, datacenters, takeover)
        self.setup = SetupServer(
            port.port, lambda: own.setup_identity, self._is_of_other_datacenter, lambda: tls.settings.curves
        )
        self.handlers = self.setup.handlers
        self.handlers.update({REDEEM: self._redeem, RELAY: self._redeem_relayed, RENEW: self._renew})
        self.add_duty(FoundingDuty(writer, lambda: own.founding, own.founded))
        self.add_duty(InvitationExpiry(writer))
        self.add_duty(takeover)
        writer.gossip_keys = gossip_keys = GossipKeys(writer, pools.lan, pools.wan)
        self.add_duty(gossip_keys)
        if not server.context.primary:
            self.add_duty(ReplicationTokenDuty(writer))

    def add_duty(self, duty: Service) -> None:
        """Add a service that runs only while this server is the leader."""
        duty.setServiceParent(self._server.duties)

    def addresses(self) -> tuple[ServerAddresses, ...]:
        """
        Return the addresses of this server, followed by the addresses of the other admitted servers that are alive.
        """
        configuration, node = self._configuration, self._pools.lan.node
        own = ServerAddresses(name=configuration.node_name, rpc=str(configuration.rpc_advertise))
        if node is None:
            return (own,)
        names = dict.fromkeys([own.name, *sorted(agent.name for agent in self.writer.state.servers.values())])
        found = [self._addresses_of(member) for member in map(node.members.get, names) if member is not None]
        servers = [server for server in found if server is not None]
        return tuple(servers if servers and servers[0].name == own.name else [own, *servers])

    def _addresses_of(self, member: Member) -> ServerAddresses | None:
        server, wan = server_of(member), self._pools.wan
        if server is None or member.status is not MemberStatus.ALIVE:
            return None
        in_wan = wan.node.members.get(f"{member.name}.{server.datacenter}") if wan and wan.node else None
        return ServerAddresses(
            name=member.name,
            rpc=server.address,
            lan=join_address(server.host, member.port),
            wan="" if in_wan is None else join_address(ip_address(in_wan.addr), in_wan.port),
        )

    def _members(self) -> Iterable[Member]:
        node = self._pools.lan.node
        return () if node is None else node.members

    def _is_of_other_datacenter(self, caller: SetupCaller) -> bool:
        """Verify the caller's chain for only the first other datacenter that it names, as any caller can cause this."""
        cluster = self.writer.state.cluster
        if cluster is None or not caller.chain:
            return False
        try:
            names = extension(caller.chain[0], x509.SubjectAlternativeName)
        except BadCertificate:
            return False
        hosts = names.get_values_for_type(x509.DNSName) if names else ()
        for other in cluster.datacenters:
            if (name := server_name(other.name, cluster.domain)) in hosts:
                roots = set(map(fingerprint, other.authority.roots))
                return not chain_problem(caller.chain, roots, name, self.writer.now())
        return False

    # ---- requests ----

    async def _renew(self, request: SetupRequest, caller: SetupCaller) -> SetupResponse:
        return SetupResponse(credentials=self.issuer.renew(request, caller))

    async def _redeem(self, request: SetupRequest, caller: SetupCaller) -> SetupResponse:
        """Redeem an invitation, or relay it to the leader, so that no server with an outdated state accepts it."""
        self.redemption.check_rate(request, caller)
        if self._server.context.status.is_leader:
            return await self.redemption.redeem(request, caller)
        try:
            return await self._relay(replace(request, kind=RELAY, public_key=caller.public_key, source=caller.host))
        except SetupRefused as refusal:
            if refusal.is_final and self.writer.state.invitation_with_hash(hash_secret(request.secret)) is None:
                self.redemption.failures.add(caller.host)
            raise

    async def _relay(self, request: SetupRequest) -> SetupResponse:
        consensus = self._server.consensus
        if not consensus.leader_address or consensus.is_leader:
            raise NoLeader()
        if self._relays >= RELAYS_MAX:
            raise Unavailable("this server is busy with other invitations")
        cluster = self.issuer.newest_cluster()
        authority = cluster.authority
        leader = ExpectedServer(
            server_name(authority.datacenter, cluster.domain),
            set(map(fingerprint, authority.roots)),
            authority.removed_keys,
        )
        identity, curves = self._own.setup_identity, self._tls.settings.curves
        self._relays += 1
        try:
            return await setup_call(
                self._network, consensus.leader_address, request, identity, leader, self.writer.now, curves=curves
            )
        finally:
            self._relays -= 1

    async def _redeem_relayed(self, request: SetupRequest, follower: SetupCaller) -> SetupResponse:
        if not self._server.context.status.is_leader:
            raise NoLeader()
        state = self.writer.state
        record = state.agent_with_key(follower.key)
        if record is None or record.role != SERVER or follower.key in state.removed:
            # Not final: the invited agent can ask another server.
            raise SetupRefused("only a server of this datacenter may relay a request", is_final=False)
        caller = caller_with_key(request.public_key, [], request.source)
        self.redemption.check_rate(request, caller)
        return await self.redemption.redeem(request, caller)
