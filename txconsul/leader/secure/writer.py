"""
Writes the state of a secured cluster.

The state machine has no conditions for these rows. So the leader reads and writes them in one piece of work at a time,
and that work ends with its term.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, FirstError, gatherResults
from twisted.python.failure import Failure

from txconsul.door.server_context import Term
from txconsul.errors import NoLeader, Unavailable
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.records.acl.objects import ACLToken, ACLTokenBatchDeleteRequest, expires
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.secure.cluster import DNS_POLICY_ID, SecureCluster
from txconsul.state import secure
from txconsul.state.history.authors import LEADER, ChangeAuthor
from txconsul.state.secure import Row, SecureState, secure_state

if TYPE_CHECKING:
    from txconsul.door.secure_parts import (
        DatacenterAccess,
        InvitationAccess,
        RemovalAccess,
        ReplacementAccess,
        RotationAccess,
        StoredGossipKeys,
        TakeoverAccess,
    )
    from txconsul.door.server_context import ServerContext

#: The seconds for which a replacement of all secrets leaves the former token for DNS between datacenters. The servers
#: use it for half of that time, in which the other datacenters get the new one.
FORMER_DNS_SECONDS = 20.0


class NotYetFounded(Unavailable):
    """
    The datacenter is still being set up: its first server has not yet written the certificate authority to the Raft
    state.
    """

    text = "the cluster is still being set up"


class SecureWriter:
    """
    Reads and writes the state of a secured cluster at one server. Call the methods that write only inside
    L{exclusively}.

    @ivar now: returns the time of day, in seconds since 1970.
    @ivar entropy: returns a given number of unpredictable bytes.
    """

    invitations: InvitationAccess
    datacenters: DatacenterAccess
    removal: RemovalAccess
    takeover: TakeoverAccess
    rotation: RotationAccess
    replacement: ReplacementAccess
    gossip_keys: StoredGossipKeys

    def __init__(self, server: ServerContext, now: Callable[[], float], entropy: Callable[[int], bytes]) -> None:
        """
        Make the writer of a server, with no queued work. C{now} returns the time of day, and C{entropy} random bytes.
        """
        self.server = server
        self.now = now
        self.entropy = entropy
        self._queue: deque[tuple[Callable[[], Awaitable[Any]], Deferred[Any]]] = deque()
        self._began_in: Term | None = None

    @property
    def state(self) -> SecureState:
        """
        Return the secured cluster's part of the Raft state: its certificate authority, agents, invitations, and the
        keys of removed agents.
        """
        return secure_state(self.server.store)

    @property
    def cluster(self) -> SecureCluster:
        """
        Return the secured cluster's record, with its certificate authority and gossip keys, from the Raft state.

        @raise NotYetFounded: the first server has not written the record yet.
        """
        cluster = self.state.cluster
        if cluster is None:
            raise NotYetFounded()
        return cluster

    def global_token_for(self, local: ACLToken) -> str:
        """
        Return the secret of the global ACL token that replaces C{local}, an agent's DNS token, when a request is
        forwarded to another datacenter.

        Return an empty string if C{local} is not a DNS token. A DNS token has the built-in policy for DNS, and no
        expiration time.
        """
        cluster = self.state.cluster
        is_for_dns = any(link.id == DNS_POLICY_ID for link in local.policies or ()) and local.expiration_time is None
        if cluster is None or not is_for_dns:
            return ""
        former = self.server.store.tables.acl.tokens.rows.get(cluster.replacement.former_dns_token)
        return former.secret_id if former is not None and self._is_still_used(former) else cluster.global_dns_token

    def _is_still_used(self, former: ACLToken) -> bool:
        if former.expiration_time is None or not expires(former):  # this secondary has not replicated the change yet
            return True
        return unpack_time(former.expiration_time) / SECOND - self.now() > FORMER_DNS_SECONDS / 2

    def exclusively[T](self, work: Callable[[], Awaitable[T]]) -> Deferred[T]:
        """
        Run C{work} at the leader, while no other function writes the secured cluster's state. Before C{work} starts,
        all committed Raft entries have been applied. C{work} must not call this method again.

        @return: a Deferred of the work's result. It fails with L{NoLeader} if this server does not lead. Cancelling it
            does not stop work that has begun, since the work's write could still be committed.
        """
        done: Deferred[T] = Deferred()
        self._queue.append((work, done))
        if len(self._queue) == 1:
            Deferred.fromCoroutine(self._run_queue())
        return done

    async def _run_queue(self) -> None:
        while self._queue:
            work, done = self._queue[0]
            try:
                result = None if done.called else await self._run(work)
            except Exception:
                result = Failure()
            self._began_in = None
            if not done.called:
                (done.errback if isinstance(result, Failure) else done.callback)(result)
            self._queue.popleft()

    async def _run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        server = self.server
        if not server.status.is_leader:
            raise NoLeader()
        self._began_in = term = server.term
        if (verified := server.consensus.verify()) is not None:
            await verified
        term.check()
        return await work()

    async def propose(self, command: Command, record: Record, author: ChangeAuthor = LEADER) -> None:
        """
        Commit a command through Raft. Call this only from a function that L{exclusively} runs.

        An error is raised instead if the leader has changed, or a snapshot was restored, since that function started.
        """
        assert self._began_in is not None, "only inside exclusively"
        await self._began_in.propose(command, record, author)

    async def together(self, writes: Iterable[Coroutine[Any, Any, None]]) -> None:
        """Propose several writes in their order, and wait for all. They share their round trips and disk writes."""
        try:
            await gatherResults([*map(Deferred.fromCoroutine, writes)], consumeErrors=True)
        except FirstError as error:
            error.subFailure.raiseException()

    async def put(self, row: Row, author: ChangeAuthor = LEADER) -> None:
        """Store a record of the secured cluster, such as an agent or an invitation, through Raft."""
        await self.propose(Command.SYSTEM_METADATA, secure.upsert(row), author)

    async def delete(self, row: Row, author: ChangeAuthor = LEADER) -> None:
        """
        Delete a record of the secured cluster, such as an agent or an invitation, through Raft. The record need not
        exist.
        """
        await self.propose(Command.SYSTEM_METADATA, secure.delete(row), author)

    async def delete_invitations(self) -> None:
        """Delete all invitations through Raft."""
        for invitation in [*self.state.invitations.values()]:
            await self.delete(invitation)

    async def delete_tokens(self, accessors: Iterable[str], author: ChangeAuthor = LEADER) -> None:
        """Delete the ACL tokens with the given accessor IDs through Raft. The tokens need not exist."""
        await self.propose(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=tuple(accessors)), author)

    async def change_cluster(self, **fields: object) -> None:
        """
        Change fields of the L{SecureCluster} record to the given values, and store the record through Raft.

        This also increases the version number of the cluster's certificate authority, so that the agents fetch the
        change.
        """
        present = self.cluster
        changed = replace(present, **fields)
        authority = replace(changed.authority, version=present.authority.version + 1)
        await self.put(replace(changed, authority=authority))
