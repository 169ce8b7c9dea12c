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
    The public part of one datacenter's authority.

    @ivar version: grows with each change that agents must fetch.
    @ivar roots: the trusted root certificates. The last one is active.
    @ivar links: the first root, and each later one signed by the one before it.
    @ivar removed_keys: the keys of removed servers.
    @ivar server_keys: those of the servers when a root last left the trust. Their open connections stay.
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
    @ivar confirmed: the version of this datacenter's authority that the other one has stored.
    @ivar generation: grows when the primary datacenter admits or forgets one with this name.
    @ivar invitation_hash: in the datacenter that has admitted it. C{founder_key} may repeat the redemption, until the
        first exchange.
    """

    authority: PublicAuthority = PublicAuthority()
    confirmed: int = 0
    founder_key: str = ""
    generation: int = 0
    invitation_hash: str = ""
    servers: tuple[ServerAddresses, ...] = ()

    @property
    def name(self) -> str:
        """The name of the datacenter."""
        return self.authority.datacenter


class ForgottenDatacenter(Record, frozen=True):
    """A datacenter that is no longer trusted. With this record, no other datacenter can introduce it again."""

    generation: int = 0
    name: str = ""


class SecureCluster(RecordWithSecrets, frozen=True):
    """
    Everything that a datacenter has once. It is one row, so that a change and its version are one write.

    @ivar private_key: of the active root.
    @ivar lan_keys: gossip keys in base64, like C{wan_keys}. The first one encrypts.
    @ivar replication_token: its secret. C{replaced_after} are the removals that it was replaced after.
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
        The secret with which servers forward DNS lookups to other datacenters, where an agent's own token is unknown.

        It is a hash of the replication token, so that it reaches all servers with that, and is replaced with that.
        """
        return str(UUID(bytes=sha256(f"dns {self.replication_token}".encode()).digest()[:16], version=4))

    @property
    def global_tokens(self) -> tuple[str, str]:
        """The secrets of the tokens that the primary datacenter keeps for all servers."""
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
        """The IDs of all invitations that it is known to have."""
        return tuple(filter(None, (self.invitation_id, *self.other_invitations)))


class RemovedKey(Record, frozen=True):
    """
    The key of a removed agent.

    @ivar invitations: the IDs of those that the agent had.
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

    @ivar datacenter: the one that the invited agents will be in.
    @ivar used: may lag behind; see L{txconsul.state.secure.SecureState.used}.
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
    """What a server keeps in its file, since after a restart its state may be empty until there is a leader."""

    cluster: SecureCluster = SecureCluster()
    removed_keys: tuple[str, ...] = ()
    servers: tuple[AgentRecord, ...] = ()


def encode(record: Record) -> bytes:
    """Encode a record as JSON."""
    return msgspec.json.encode(record)


def decode(kind: type[R], data: bytes | str) -> R:
    """
    Decode a record from JSON. Unknown fields are ignored.

    @raise ValueError: it is malformed. The message has none of its values.
    """
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise ValueError(f"malformed {kind.__name__}: {error}") from None
