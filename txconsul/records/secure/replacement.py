"""
The request and the response of C{/v1/operator/secrets}, with which a secured cluster replaces its own secrets after a
leak. Consul has neither. The servers store a L{txconsul.records.secure.cluster.StoredReplacement}.
"""

from __future__ import annotations

from txconsul.records.base import Record, Time
from txconsul.records.query import WriteRequest
from txconsul.records.raft.log import NO_TIME

#: The first release whose servers replace the secrets.
REPLACEMENT_RELEASE = (0, 18, 0)

#: The first phase in a datacenter: the leader writes the agents' new tokens.
WRITING = "writing"
#: The second phase: the agents fetch these tokens together with a new root.
FETCHING = "fetching"
#: The last phase: the old root is distrusted, and the leader deletes the agents' former tokens.
DELETING = "deleting"

#: An agent is late because it runs, and has not yet confirmed the new secrets.
UNCONFIRMED = "unconfirmed"
#: An agent is late because it does not respond to gossip.
FAILED = "failed"
#: An agent is late because it has left, or the gossip pool does not know it.
ABSENT = "absent"

#: The most entries in a list of the status.
ENTRIES_MAX = 50


class ReplacementRequest(WriteRequest, frozen=True):
    """
    A request to begin a replacement, or for its progress in one datacenter.

    @ivar secret_id: the secret of the new management token. The caller chooses it, so that a lost response locks nobody
        out.
    """

    secret_id: str = ""


class LateAgent(Record, frozen=True):
    """
    An agent that is not known to have the new secrets. It fetches them as soon as it reaches a server.

    @ivar reason: L{UNCONFIRMED}, L{FAILED} or L{ABSENT}.
    """

    name: str = ""
    reason: str = ""


class ReplacementStatus(Record, frozen=True):
    """
    The progress of the last replacement in one datacenter, and what another one would meet there.

    The lists of agents and of sentences end after L{ENTRIES_MAX} entries.

    @ivar number: the same in all datacenters that have begun this replacement; 0 before the first.
    @ivar start_time: when this datacenter began it.
    @ivar index: a token that was created up to this index is older than the replacement, unless its accessor ID is in
        C{exempt}. It is 0 if no index tells the older tokens from the others.
    @ivar exempt: the anonymous token, the new management token, and the expiring token for DNS between datacenters.
    @ivar phase: L{WRITING}, L{FETCHING} or L{DELETING}; empty if the datacenter is done.
    @ivar was_contested: whether a token got C{acl:write} here while the others were deleted. It was deleted too, but
        may have read the new management token.
    @ivar agents: the number of admitted agents. C{num_written} of them have new tokens in the servers' state.
    @ivar late: the agents that are not known to have the new secrets, the running ones first. C{num_late} counts the
        running ones, and C{num_absent} the others.
    @ivar late_datacenters: the other datacenters that have not confirmed this one's present roots.
    @ivar writers: the accessor ID and the name or description of each of this datacenter's own tokens with
        C{acl:write}, except the caller's and that for replication.
    @ivar obstacles: a sentence for each reason why a replacement is refused.
    @ivar losses: a phrase for each further thing in this datacenter that a replacement would stop.
    @ivar older: the agents of earlier releases, which keep a recovery token that was set by HTTP.
    @ivar readmitted: the agents whose name an agent with another key has had in the last 30 days.
    """

    datacenter: str = ""
    primary_datacenter: str = ""
    other_datacenters: tuple[str, ...] = ()
    number: int = 0
    start_time: Time = NO_TIME
    index: int = 0
    exempt: tuple[str, ...] = ()
    phase: str = ""
    was_contested: bool = False
    agents: int = 0
    num_written: int = 0
    late: tuple[LateAgent, ...] = ()
    num_late: int = 0
    num_absent: int = 0
    late_datacenters: tuple[str, ...] = ()
    writers: tuple[str, ...] = ()
    obstacles: tuple[str, ...] = ()
    losses: tuple[str, ...] = ()
    older: tuple[str, ...] = ()
    readmitted: tuple[str, ...] = ()
