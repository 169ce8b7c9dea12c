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
    A server has refused a request; the text names the cause.

    @ivar is_final: whether another attempt would fail too.
    @ivar is_removed: whether the cause is that the agent was removed.
    """

    def __init__(self, text: str, is_final: bool = True, is_removed: bool = False) -> None:
        super().__init__(text)
        self.is_final = is_final
        self.is_removed = is_removed


class SetupRequest(RecordWithSecrets, frozen=True):
    """
    @ivar role: what the agent wants to be.
    @ivar datacenter: the agent's; empty for that of the invitation.
    @ivar secret: of the invitation.
    @ivar token: the secret of the node's token, for C{RENEW}.
    @ivar public_key: for C{RELAY}: the key that the agent has proven, as PEM. C{source} is its IP address.
    @ivar authority: that of a new datacenter.
    @ivar report: for C{EXCHANGE}.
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
    All that an agent needs. Only servers get C{wan_keys}, C{replication_token} and C{datacenters}.

    @ivar certificate: the agent's own, without a chain.
    @ivar agent_token: empty if the server has no state yet. The agent then keeps its tokens.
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
    wan_keys: tuple[str, ...] = ()


class SetupResponse(RecordWithSecrets, frozen=True):
    """
    @ivar error: with C{is_final} and C{is_removed}, a L{SetupRefused}.
    @ivar report: instead of C{credentials}, for another datacenter.
    """

    credentials: Credentials | None = None
    error: str = ""
    is_final: bool = False
    is_removed: bool = False
    report: DatacenterReport | None = None
