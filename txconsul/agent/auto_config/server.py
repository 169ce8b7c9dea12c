"""
A server's part of C{auto_config}: the method C{AutoConfig.InitialConfiguration}.

It is no method of the door. Consul's servers serve it only to callers without a certificate, so a follower forwards it
to the leader in the same way.

A follower forwards up to 32 requests at a time.
"""

from __future__ import annotations

from base64 import b64encode
from ipaddress import ip_address

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.agent.auto_config.authorizer import StaticAuthorizer
from txconsul.agent.auto_config.messages import (
    InitialConfigurationRequest,
    InitialConfigurationResponse,
    Settings,
    decode_request,
    encode_response,
)
from txconsul.agent.certificates.automatic import RESPONSE_SECONDS
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.environment import Environment
from txconsul.agent.pools.pools import Pools
from txconsul.api.methods.acl.token_preparation import fresh_token_id
from txconsul.api.methods.acl.tokens import propose
from txconsul.api.methods.mesh import ca
from txconsul.api.rpc.methods import AUTO_CONFIG
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.connect.ca.spiffe import AgentID
from txconsul.door.method_registry import call_method
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, NoLeader, TxconsulError, Unavailable
from txconsul.interfaces import INetwork
from txconsul.language.duration import SECOND, format_duration
from txconsul.language.go.quote import quote
from txconsul.language.go.time import pack_time
from txconsul.language.host_port import join_address
from txconsul.records.acl.objects import ACLNodeIdentity, ACLToken, ACLTokenBatchSetRequest
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.command import Command
from txconsul.records.mesh.certificate_requests import IssuedCert, SignedResponse
from txconsul.records.query import ITSELF
from txconsul.rpc.call import Body
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.rpc.router import Router
from txconsul.state.acl.hashes import token_hash
from txconsul.system.throttled_log import ThrottledLog

#: The requests that a follower forwards at the same time. Each has a connection, and needs no permission. They must not
#: use up the follower's C{limits.rpc_max_conns_per_client} at the leader, which its other connections need.
FORWARDED_MAX = 32


class AutoConfigServer:
    """Gives client agents their initial configuration."""

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: AgentConfiguration,
        server: ServerContext,
        network: INetwork,
        environment: Environment,
        *,
        rpc_network: INetwork,
        tls: InternalTLS,
        pools: Pools,
        router: Router,
    ) -> None:
        """
        @param network: fetches the keys for JWTs.
        @param rpc_network: reaches the leader.
        @raise InvalidRequest: the settings of the authorizer are invalid.
        """
        self._configuration = configuration
        self._server = server
        self._authorizer = StaticAuthorizer(
            configuration.auto_config_authorization, network, environment.now_utc, environment.environment
        )
        self._tls = tls
        self._dialer = Dialer(rpc_network, tls.to_server, bind_address=configuration.rpc_source_address)
        self._pools = pools
        self._router = router
        self._forwarded = 0
        self._refusals = ThrottledLog(server.clock, "txconsul.agent")

    def serve(self, body: bytes, source: str) -> Deferred[Body]:
        """
        Handle one call.

        @param source: the address of the caller, C{host:port}.
        @return: a Deferred of the reply's body.
        @raise TxconsulError: the request is invalid, or there is no leader. The agent tries again.
        """
        request, server = decode_request(body), self._server
        datacenter = server.status.datacenter
        if request.datacenter not in ("", datacenter):
            raise InvalidRequest(
                f"invalid datacenter {quote(request.datacenter)} - agent auto configuration cannot target a remote"
                f" datacenter; this server is in {quote(datacenter)}"
            )
        if server.status.is_leader:
            return Deferred.fromCoroutine(self._respond(request, source))
        leader = server.consensus.leader_address
        if not leader or leader == str(self._configuration.rpc_advertise):  # it may not have completed its start
            raise NoLeader()
        return Deferred.fromCoroutine(self._forward(Peer(leader, leader, datacenter), body))

    async def _forward(self, leader: Peer, body: bytes) -> Body:
        if self._forwarded >= FORWARDED_MAX:
            raise Unavailable(f"this server forwards {FORWARDED_MAX} requests for auto_config already")
        self._forwarded += 1
        try:
            return await one_shot_call(self._dialer, self._server.clock, leader, AUTO_CONFIG, body, RESPONSE_SECONDS)
        finally:
            self._forwarded -= 1

    async def _respond(self, request: InitialConfigurationRequest, source: str) -> Body:
        try:
            response = await self._configure(request)
        except TxconsulError as error:
            self._refusals.warn(
                source.rpartition(":")[0],
                "auto_config: refused a request node={node} from={source}: {error}",
                node=quote(request.node[:256]),
                source=source,
                error=quote(str(error)[:1024]),
            )
            raise
        self._log.info("auto_config: configured an agent node={node} from={source}", node=request.node, source=source)
        return encode_response(response)

    async def _configure(self, request: InitialConfigurationRequest) -> InitialConfigurationResponse:
        await self._authorizer.authorize(request.jwt, request.node)
        if request.segment or request.partition not in ("", "default"):
            raise InvalidRequest("Network segments and admin partitions are features of Consul Enterprise")
        has_acls = self._configuration.acl.enabled
        if has_acls and not self._server.acl.has_tokens:
            raise InvalidRequest(
                "Agent Auto Configuration requires local token usage to be enabled in this datacenter:"
                f" {self._configuration.datacenter} has no replication token"
            )
        await self._pools.when_open()  # before that, the gossip key is not read yet
        settings = {"node_name": request.node, **self._datacenter_settings(), **self._gossip_settings()}
        signed = await self._sign(request)
        if has_acls:  # this comes last, so that a request that fails leaves no token
            settings["acl.tokens.agent"] = await self._token_for(request)
        return InitialConfigurationResponse(settings, signed)

    def _datacenter_settings(self) -> Settings:
        configuration, tls = self._configuration, self._tls.settings
        acl = configuration.acl
        return {
            "datacenter": configuration.datacenter,
            "primary_datacenter": configuration.primary_datacenter,
            "acl.enabled": acl.enabled,
            "acl.policy_ttl": format_duration(round(acl.policy_ttl * SECOND)),
            "acl.role_ttl": format_duration(round(acl.role_ttl * SECOND)),
            "acl.token_ttl": format_duration(round(acl.token_ttl * SECOND)),
            "acl.down_policy": acl.down_policy,
            "acl.default_policy": acl.default_policy,
            "acl.enable_key_list_policy": acl.enable_key_list_policy,
            "tls.defaults.verify_outgoing": tls.verify_outgoing,
            "tls.internal_rpc.verify_server_hostname": tls.verify_server_hostname,
            "tls.defaults.tls_cipher_suites": ",".join(tls.tls_cipher_suites),
            "tls.defaults.tls_min_version": tls.tls_min_version,
        }

    def _gossip_settings(self) -> Settings:
        lan, configuration = self._pools.lan, self._configuration
        server_names = sorted({configuration.node_name, *(server.name for server in self._router.locals())})
        members = [member for member in map(lan.core.members.get, server_names) if member is not None]
        join_settings = {"retry_join": [join_address(str(ip_address(member.addr)), member.port) for member in members]}
        if lan.keyring is None:
            return join_settings
        return {
            **join_settings,
            "encrypt": b64encode(lan.keyring.primary).decode(),
            "encrypt_verify_incoming": configuration.encrypt_verify_incoming,
            "encrypt_verify_outgoing": configuration.encrypt_verify_outgoing,
        }

    async def _sign(self, request: InitialConfigurationRequest) -> SignedResponse:
        """Return the CA certificates, and a new certificate for the node if the request has a signing request (CSR)."""
        server = self._server
        if not self._configuration.connect.enabled:
            raise ca.ConnectDisabled()
        issued = IssuedCert()
        if request.csr:
            subject = await server.authority.parse_request(request.csr)
            if not isinstance(subject.id, AgentID):
                raise InvalidRequest("SPIFFE ID is not an Agent ID")
            if subject.id.node != request.node:
                raise InvalidRequest(
                    f"Spiffe ID agent name ({subject.id.node}) of the certificate signing request is not for the"
                    f" correct node ({request.node})"
                )
            issued = await server.authority.sign(subject)
        roots = await call_method(server.ask, ca.roots, DCSpecificRequest(), ITSELF)
        return SignedResponse(
            connect_ca_roots=replace(roots.value, index=roots.index),
            issued_cert=issued,
            manual_ca_roots=self._tls.introduction().authorities,
        )

    async def _token_for(self, request: InitialConfigurationRequest) -> str:
        """
        Return the secret of a local token with the node's identity. An agent that has such a token keeps it, so that
        tokens do not pile up. Unlike the HTTP API, this accepts names with dots and capitals, as host names have them.
        """
        server = self._server
        identities = (ACLNodeIdentity(node_name=request.node, datacenter=server.status.datacenter),)
        description = f"Auto Config Token for Node {quote(request.node)}"
        known = server.store.acl_tokens.with_secret(request.token)[1] if request.token else None
        if known is not None and (known.description, known.node_identities) == (description, identities):
            return known.secret_id
        token = ACLToken(
            accessor_id=fresh_token_id(server.store, server.leader),
            secret_id=fresh_token_id(server.store, server.leader),
            description=description,
            local=True,
            node_identities=identities,
            create_time=pack_time(server.leader.wall()),
        )
        command = ACLTokenBatchSetRequest(tokens=(replace(token, hash=token_hash(token)),))
        await propose(server, Command.ACL_TOKEN_SET, command, "token write")
        return token.secret_id
