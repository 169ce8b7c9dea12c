"""
The request and the response of a setup connection. See docs/internals/secure.md.
"""

from __future__ import annotations

from txconsul.errors import TxconsulError
from txconsul.records.secure.cluster import KnownDatacenter, PublicAuthority, RecordWithSecrets, ServerAddresses
from txconsul.records.secure.datacenters import DatacenterReport

#: The kinds of requests. With C{RELAY}, a follower passes a C{REDEEM} to the leader.
REDEEM, RENEW, RELAY, EXCHANGE = "redeem", "renew", "relay", "exchange"


class SetupRefused(TxconsulError):
    """
    A server has refused to admit an agent, to renew its credentials, or to serve another request on a setup connection.
    The text names the cause.

    @ivar is_final: whether another attempt would fail too.
    @ivar is_removed: whether the cause is that the agent was removed.
    """

    def __init__(self, text: str, is_final: bool = True, is_removed: bool = False) -> None:
        """
        Make the error with its cause in C{text}. C{is_final} says that another attempt would fail too, and
        C{is_removed} that the agent was removed from the cluster.
        """
        super().__init__(text)
        self.is_final = is_final
        self.is_removed = is_removed


class SetupRequest(RecordWithSecrets, frozen=True):
    """
    A request on a setup connection, the TLS connection to a server on which an agent gets its credentials. The request
    redeems an invitation, renews credentials, passes an agent's invitation on to the leader (C{RELAY}), or exchanges
    root certificates and addresses between datacenters (C{EXCHANGE}).

    @ivar role: the role that the agent asks for, such as client or server.
    @ivar datacenter: the agent's datacenter; empty means the datacenter in the invitation.
    @ivar secret: the secret of the invitation.
    @ivar token: the secret of the node's token, for C{RENEW}. Only servers up to 0.17.0 need it.
    @ivar public_key: for C{RELAY}: the agent's public key as PEM, which the TLS handshake has proven. C{source} is the
        agent's IP address.
    @ivar authority: the certificate authority of a new datacenter.
    @ivar report: the caller's report of its datacenter, for C{EXCHANGE}.
    """

    authority: PublicAuthority | None = None
    datacenter: str = ""
    kind: str = ""
    node_id: str = ""
    node_name: str = ""
    public_key: str = ""
    report: DatacenterReport | None = None
    role: str = ""
    secret: str = ""
    source: str = ""
    token: str = ""


class Credentials(RecordWithSecrets, frozen=True):
    """
    The certificate, roots, gossip keys, tokens and server addresses that a server gives to a secured agent. Only
    servers get C{wan_keys}, C{replication_token} and C{datacenters}.

    @ivar certificate: the agent's own certificate, without a chain.
    @ivar agent_token: empty if the server has not loaded its Raft state yet. The agent then keeps its present tokens.
    @ivar take_over_after: as in the agent's record. Unless it is 0, the agent must report its presence.
    """

    agent_token: str = ""
    authority: PublicAuthority = PublicAuthority()
    certificate: str = ""
    datacenters: tuple[KnownDatacenter, ...] = ()
    dns_token: str = ""
    domain: str = ""
    lan_keys: tuple[str, ...] = ()
    primary_datacenter: str = ""
    replication_token: str = ""
    role: str = ""
    servers: tuple[ServerAddresses, ...] = ()
    take_over_after: float = 0.0
    wan_keys: tuple[str, ...] = ()


class SetupResponse(RecordWithSecrets, frozen=True):
    """
    A server's response to a L{SetupRequest}: an agent's credentials, this datacenter's root certificates and addresses
    for another datacenter, or a refusal.

    @ivar error: the text of a refusal. With C{is_final} and C{is_removed}, it describes a L{SetupRefused}.
    @ivar report: the datacenter's report, which a server of another datacenter gets instead of C{credentials}.
    """

    credentials: Credentials | None = None
    error: str = ""
    is_final: bool = False
    is_removed: bool = False
    report: DatacenterReport | None = None
