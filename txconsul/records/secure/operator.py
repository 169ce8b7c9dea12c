"""The requests and responses with which operators remove agents and rotate the authority. Consul has none of them."""

from __future__ import annotations

from txconsul.records.base import Record, Time
from txconsul.records.query import WriteRequest
from txconsul.records.raft.log import NO_TIME
from txconsul.records.secure.invitation import InvitationInfo


class ListedAgent(Record, frozen=True):
    """
    An agent that the servers have admitted.

    @ivar status: C{alive} or C{failed} as in the catalog, C{left} if the agent is not in the catalog, C{unseen} if the
        leader does not find it in the gossip pool, or C{removing}.
    @ivar key: the SHA-256 of its public key.
    @ivar invitation_id: empty for the server that has created the cluster.
    """

    name: str = ""
    role: str = ""
    node_id: str = ""
    status: str = ""
    key: str = ""
    invitation_id: str = ""
    create_time: Time = NO_TIME


class RemoveAgentRequest(WriteRequest, frozen=True):
    """A request to remove the agent with a node name from a secured cluster."""

    name: str = ""


class RemovedAgent(Record, frozen=True):
    """
    The response to a request to remove an agent. The removal has been recorded, and the leader finishes it in the
    background.

    @ivar open_invitations: the invitations that the agent had, and with which it can still join again.
    @ivar was_shut_out: whether a restore or an earlier request has already removed it.
    """

    name: str = ""
    role: str = ""
    datacenter: str = ""
    open_invitations: tuple[InvitationInfo, ...] = ()
    was_shut_out: bool = False


class PresenceRequest(WriteRequest, frozen=True):
    """A client agent's report that it runs, or that it leaves."""

    node: str = ""
    is_leaving: bool = False


class RotateAuthorityRequest(WriteRequest, frozen=True):
    """
    A request to give the agents of a datacenter a new root certificate.

    @ivar distrust: whether the earlier roots stop being trusted as soon as the agents have new certificates.
    """

    distrust: bool = False


class TrustedRoot(Record, frozen=True):
    """
    A root certificate that a datacenter's agents trust, as the API shows it.

    @ivar trusted_until: when the trust ends. For the active root, this is the expiry of its certificate.
    """

    fingerprint: str = ""
    active: bool = False
    trusted_until: Time = NO_TIME


class AuthorityStatus(Record, frozen=True):
    """
    The root certificates that a datacenter's agents trust, and the leader's unfinished work on removing agents and
    replacing roots.

    @ivar removing: the names of the agents that are being removed.
    @ivar distrusting: whether the earlier roots are about to stop being trusted.
    @ivar unconfirmed_datacenters: the datacenters that may not have the present roots and the keys of removed servers
        yet.
    """

    datacenter: str = ""
    version: int = 0
    roots: tuple[TrustedRoot, ...] = ()
    removing: tuple[str, ...] = ()
    distrusting: bool = False
    other_datacenters: tuple[str, ...] = ()
    unconfirmed_datacenters: tuple[str, ...] = ()
