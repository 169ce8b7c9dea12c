"""
Writes the state of a secured cluster.

The state machine has no conditions for these rows. So the leader reads and writes them in one piece of work at a time,
and that work ends with its term.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.errors import LeadershipLost, NoLeader, Unavailable
from txconsul.records.acl.objects import ACLToken, ACLTokenBatchDeleteRequest
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.secure.cluster import DNS_POLICY_ID, SecureCluster
from txconsul.state import secure
from txconsul.state.secure import Row, SecureState, secure_state

if TYPE_CHECKING:
    from txconsul.door.server_context import (
        DatacenterAccess,
        InvitationAccess,
        RemovalAccess,
        RotationAccess,
        ServerContext,
        StoredGossipKeys,
    )

T = TypeVar("T")


class NotYetFounded(Unavailable):
    """The first server has not yet written the authority to the state."""

    text = "the cluster is still being set up"


class SecureWriter:
    """
    The writer of one server. All methods that write are for use inside L{exclusively}.

    @ivar now: the time of day, in seconds since 1970.
    @ivar entropy: returns this many unpredictable bytes.
    """

    invitations: InvitationAccess
    datacenters: DatacenterAccess
    removal: RemovalAccess
    rotation: RotationAccess
    gossip_keys: StoredGossipKeys

    def __init__(self, server: ServerContext, now: Callable[[], float], entropy: Callable[[int], bytes]) -> None:
        self.server = server
        self.now = now
        self.entropy = entropy
        self._queue: deque[tuple[Callable[[], Awaitable[Any]], Deferred[Any]]] = deque()
        self._began_in: tuple[int, object] | None = None

    @property
    def state(self) -> SecureState:
        """The present rows."""
        return secure_state(self.server.store)

    @property
    def cluster(self) -> SecureCluster:
        """@raise NotYetFounded: there is none."""
        cluster = self.state.cluster
        if cluster is None:
            raise NotYetFounded()
        return cluster

    def global_token_for(self, local: ACLToken) -> str:
        """The secret that stands for a local token in other datacenters; empty unless it is a token for DNS."""
        cluster = self.state.cluster
        is_for_dns = any(link.id == DNS_POLICY_ID for link in local.policies or ()) and local.expiration_time is None
        return cluster.global_dns_token if cluster is not None and is_for_dns else ""

    def exclusively(self, work: Callable[[], Awaitable[T]]) -> Deferred[T]:
        """
        Run a function while no other one writes. The state then has all committed writes. It must not call this again.

        @return: a Deferred of its result. It fails with L{NoLeader} if this server does not lead. Cancelling it does
            not stop a function that has begun, since its write could still be committed.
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

    async def _run(self, work: Callable[[], Awaitable[T]]) -> T:
        server = self.server
        if not server.status.is_leader:
            raise NoLeader()
        self._began_in = (server.consensus.term, server.store.tables)
        if (verified := server.consensus.verify()) is not None:
            await verified
        self._require_same_state()
        return await work()

    def _require_same_state(self) -> None:
        """Raise an error if what the work has read may have been changed by another leader or by a restore."""
        assert self._began_in is not None, "only inside exclusively"
        server, (term, tables) = self.server, self._began_in
        if term != server.consensus.term or not server.status.is_leader:
            raise LeadershipLost()
        if server.consensus.is_restoring or tables is not server.store.tables:
            raise Unavailable("a snapshot is being restored")

    async def propose(self, command: Command, record: Record) -> None:
        """Commit any command."""
        self._require_same_state()
        await self.server.propose(command, record)

    async def put(self, row: Row) -> None:
        """Store a record."""
        await self.propose(Command.SYSTEM_METADATA, secure.upsert(row))

    async def delete(self, row: Row) -> None:
        """Delete a record, if it exists."""
        await self.propose(Command.SYSTEM_METADATA, secure.delete(row))

    async def delete_tokens(self, accessors: Iterable[str]) -> None:
        """Delete ACL tokens, if they exist."""
        await self.propose(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=tuple(accessors)))

    async def change_cluster(self, **fields: object) -> None:
        """Replace fields of the cluster's record, and add 1 to its version."""
        present = self.cluster
        changed = replace(present, **fields)
        authority = replace(changed.authority, version=present.authority.version + 1)
        await self.put(replace(changed, authority=authority))
