"""
What the servers of a secured datacenter store. See docs/internals/secure.md.

Certificates and private keys are PEM. A field named C{key} is the fingerprint of a public key: its SHA-256 in hex.
Times are seconds since 1970.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TypeVar
from uuid import UUID

import msgspec

from txconsul.records.base import Record
from txconsul.records.secure.gossip import RingRotation

R = TypeVar("R", bound=Record)

#: The roles of invitations. An agent has one of the first two.
CLIENT, SERVER, DATACENTER = "client", "server", "datacenter"
#: Seconds between the refusal of a key and the closing of its connections. The removal may have been requested on one.
CLOSE_SECONDS = 0.2
#: The policy of the tokens for DNS.
DNS_POLICY_ID = "74786373-0000-4000-8000-000000000001"


class RecordWithSecrets(Record, frozen=True):
    """A record whose C{repr} shows no fields, so that they cannot reach a log."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"


class PublicAuthority(Record, frozen=True):
    """
    The public part of the certificate authority for one datacenter's agents.

    @ivar version: grows with each change that agents must fetch.
    @ivar roots: the trusted root certificates. The last one is active.
    @ivar links: the first root, followed by each later root signed by its predecessor.
    @ivar removed_keys: the keys of removed servers.
    @ivar server_keys: the keys that the servers had when a root last left the trust. Open connections with these keys
        stay open.
    """

    cluster_id: str = ""
    datacenter: str = ""
    links: tuple[str, ...] = ()
    removed_keys: tuple[str, ...] = ()
    roots: tuple[str, ...] = ()
    server_keys: tuple[str, ...] = ()
    version: int = 0


class ServerAddresses(Record, frozen=True):
    """A server's name, and C{host:port} of its server port and of its gossip pools."""

    lan: str = ""
    name: str = ""
    rpc: str = ""
    wan: str = ""


class KnownDatacenter(Record, frozen=True):
    """
    Another datacenter, with the last known addresses of its servers.

    @ivar authority: without its links, which its servers present themselves.
    @ivar confirmed: the version of this datacenter's authority that the other datacenter has stored.
    @ivar generation: grows when the primary datacenter admits or forgets a datacenter with this name.
    @ivar invitation_hash: the hash of its invitation's secret; set only in the datacenter that has admitted it. The
        server with C{founder_key} may repeat the redemption until the first exchange.
    """

    authority: PublicAuthority = PublicAuthority()
    confirmed: int = 0
    founder_key: str = ""
    generation: int = 0
    invitation_hash: str = ""
    servers: tuple[ServerAddresses, ...] = ()

    @property
    def name(self) -> str:
        """Return the name of the other datacenter, as its authority states it."""
        return self.authority.datacenter


class ForgottenDatacenter(Record, frozen=True):
    """A datacenter that is no longer trusted. With this record, no other datacenter can introduce it again."""

    generation: int = 0
    name: str = ""


class SecureCluster(RecordWithSecrets, frozen=True):
    """
    The datacenter-wide state of a secured cluster: its authority, its gossip keys and the other datacenters. It is one
    row, so that a change and its version are one write.

    @ivar private_key: the private key of the active root.
    @ivar lan_keys: gossip keys in base64, like C{wan_keys}. The first one encrypts.
    @ivar replication_token: the secret of the replication token. C{replaced_after} lists the removals that had happened
        when the token was last replaced.
    @ivar leaving: the key of the server that is being removed, until there is a new root.
    @ivar distrusts: whether the earlier roots leave the trust as soon as the agents have new certificates.
    """

    authority: PublicAuthority = PublicAuthority()
    datacenters: tuple[KnownDatacenter, ...] = ()
    distrusts: bool = False
    domain: str = ""
    forgotten: tuple[ForgottenDatacenter, ...] = ()
    lan_keys: tuple[str, ...] = ()
    lan_rotation: RingRotation = RingRotation()
    leaving: str = ""
    private_key: str = ""
    replaced_after: tuple[str, ...] = ()
    replication_token: str = ""
    wan_keys: tuple[str, ...] = ()
    wan_rotation: RingRotation = RingRotation()

    @property
    def global_dns_token(self) -> str:
        """
        Return the secret of the token with which servers forward DNS lookups to other datacenters, where an agent's own
        token is unknown.

        The secret is a hash of the replication token. So it reaches all servers with the replication token, and changes
        whenever that token is replaced.
        """
        return str(UUID(bytes=sha256(f"dns {self.replication_token}".encode()).digest()[:16], version=4))

    @property
    def global_tokens(self) -> tuple[str, str]:
        """
        Return the secrets of the two tokens that the primary datacenter keeps for all servers: the replication token,
        and the token for DNS between datacenters.
        """
        return self.replication_token, self.global_dns_token


class AgentRecord(Record, frozen=True):
    """
    An agent that the servers have admitted.

    @ivar use: which use of its invitation it was, from 1.
    @ivar is_complete: whether its tokens were created. They are never created again.
    @ivar other_invitations: the IDs of those that it has presented after it got this record.
    @ivar unseen_since: when the leader began to miss it in the gossip pool; 0 if it has been there since.
    """

    created: float = 0.0
    dns_accessor: str = ""
    invitation_hash: str = ""
    invitation_id: str = ""
    is_complete: bool = False
    key: str = ""
    name: str = ""
    node_id: str = ""
    other_invitations: tuple[str, ...] = ()
    role: str = ""
    token_accessor: str = ""
    unseen_since: float = 0.0
    use: int = 0

    @property
    def invitations(self) -> tuple[str, ...]:
        """
        Return the IDs of all invitations that the agent is known to have, beginning with the one that admitted it.
        """
        return tuple(filter(None, (self.invitation_id, *self.other_invitations)))


class RemovedKey(Record, frozen=True):
    """
    The key of a removed agent.

    @ivar invitations: the IDs of the invitations that the agent had.
    @ivar until: when the last certificate for it has ended.
    """

    invitations: tuple[str, ...] = ()
    key: str = ""
    name: str = ""
    node_id: str = ""
    removed: float = 0.0
    role: str = ""
    until: float = 0.0


class StoredInvitation(Record, frozen=True):
    """
    An invitation, with the hash of its secret.

    @ivar datacenter: the datacenter that the invited agents will be in.
    @ivar used: the number of uses, which may lag behind. L{txconsul.state.secure.SecureState.used} is exact.
    @ivar is_expired: whether a leader has seen it expire.
    @ivar creator: the accessor ID of the token that created it.
    @ivar removed_agent: the name of the last removed agent that had it while it was open.
    """

    creator: str = ""
    datacenter: str = ""
    description: str = ""
    expires: float = 0.0
    hash: str = ""
    id: str = ""
    is_expired: bool = False
    removed_agent: str = ""
    replace: bool = False
    role: str = ""
    used: int = 0
    uses: int = 0


class Founding(RecordWithSecrets, frozen=True):
    """
    What the first server of a datacenter makes before its first start, and writes to the state when it leads.

    @ivar management_token: empty in all datacenters but the first.
    """

    agent: AgentRecord = AgentRecord()
    agent_token: str = ""
    cluster: SecureCluster = SecureCluster()
    dns_token: str = ""
    management_token: str = ""


class ServerCopy(RecordWithSecrets, frozen=True):
    """
    The copy of the secured cluster's state that a server keeps in its file. After a restart, the server's state may be
    empty until there is a leader.
    """

    cluster: SecureCluster = SecureCluster()
    removed_keys: tuple[str, ...] = ()
    servers: tuple[AgentRecord, ...] = ()


def encode(record: Record) -> bytes:
    """Return a record encoded as JSON."""
    return msgspec.json.encode(record)


def decode(kind: type[R], data: bytes | str) -> R:
    """
    Return the record of type C{kind} that JSON data encodes. Unknown fields are ignored.

    @raise ValueError: the data is malformed. The message has none of the data's values.
    """
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise ValueError(f"malformed {kind.__name__}: {error}") from None
