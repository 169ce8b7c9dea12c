"""A door with a store behind it, and a consensus that commits at once or when the test says so."""

from collections.abc import Generator, Iterator
from random import Random
from typing import Any

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock

from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.steps import finish
from txconsul.door.acl_context import ACLContext
from txconsul.door.agent_context import AgentContext
from txconsul.door.authorizer import ALLOW_ALL, Authorizer
from txconsul.door.dispatcher import Door
from txconsul.door.door_context import AgentStatus
from txconsul.door.leader_context import LeaderContext, LockDelays
from txconsul.door.method_registry import Read
from txconsul.door.server_context import ServerContext, Term
from txconsul.errors import RequestRefused
from txconsul.records.kv.sessions import Session
from txconsul.records.operator.raft import AutopilotHealthReply, AutopilotState
from txconsul.records.operator.replication_sources import SourceConfirmation
from txconsul.records.query import Context
from txconsul.records.raft.log import Configuration, Server
from txconsul.records.raft.status import ServerIdentity
from txconsul.state.history.authors import KEY_COMMANDS
from txconsul.state.history.recorder import ChangeHistory
from txconsul.state.kv_events.history import EventHistory, HistoryLimits
from txconsul.state.kv_events.publisher import Feed
from txconsul.state.machine import StateMachine
from txconsul.state.store import Store
from txconsul.storage.memory import MemoryDisk, MemoryLogStore
from txconsul.system.scheduling.core_driver import Waiter

SECOND = 1_000_000_000
#: The time of day when the clock shows zero, in ns since 1970.
BEGINNING = 1_800_000_000 * SECOND


class Committing:
    """
    A substitute for a consensus, for the door.

    @ivar refused: the failure of the next proposals.
    @ivar unverified: the result of C{verify}.
    @ivar waiting: the result of C{unapplied}.
    """

    leader_id = "id-a"
    obstacle = group_id = ""
    is_running = True
    term = 1
    is_restoring = False
    leader_address = "127.0.0.1:8300"
    configuration = Configuration(servers=(Server(id="id-a", address="127.0.0.1:8300"),))

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self.last_index = 0
        self.proposed: list[tuple[bytes, Any]] = []
        self.refused: Exception | None = None
        self.unverified: Deferred[None] | None = None
        self.waiting: list[object] | None = []
        self.leased = True
        self.contact = 0.0

    @property
    def applied_index(self) -> int:
        """Every entry is applied at once."""
        return self.last_index

    def propose(self, data: bytes, record: object) -> Deferred[Any]:
        """Apply the command immediately."""
        if self.refused is not None:
            return fail(self.refused)
        self.last_index += 1
        self.proposed.append((data, record))
        result = self._machine.apply(self.last_index, data, record)
        self._machine.applied(self.last_index)
        return fail(result) if isinstance(result, Exception) else succeed(result)

    def submit(self, data: bytes, record: object, waiter: Waiter) -> None:
        """Pass on the outcome of L{propose}."""
        self.propose(data, record).addCallbacks(waiter.callback, lambda failure: waiter.errback(failure.value))

    def verify(self) -> Deferred[None] | None:
        """Return the configured result."""
        return self.unverified

    def unapplied(self) -> list[object] | None:
        """Return the configured result."""
        return self.waiting

    def has_lease(self) -> bool:
        """Return the configured result."""
        return self.leased

    def has_newest_state(self) -> bool:
        """Return the configured result."""
        return self.leased

    def replaced_index(self, since: float) -> int:
        """No snapshot has replaced the state."""
        return 0

    def last_contact(self) -> float:
        """Return the configured result."""
        return self.contact

    def is_frozen(self) -> bool:
        """Return False: each entry is applied at once."""
        return False

    def state_age(self) -> float:
        """Return the configured result."""
        return self.contact

    def remove(self, id: str) -> Deferred[int]:
        """Refuse: there is no other server."""
        return fail(RequestRefused("the last voter cannot be removed"))

    def transfer_leadership(self, to: str | None = None) -> Deferred[None]:
        """Refuse: there is no other server."""
        return fail(RequestRefused("cannot find peer"))

    def stats(self) -> dict[str, str]:
        """Return fixed statistics."""
        return {"last_contact": "0", "last_log_index": str(self.last_index), "last_log_term": "2"}


class NobodyLooks:
    """An autopilot that has seen nothing."""

    def last_index(self, id: str) -> int:
        """No server has reported its index."""
        return 0

    def missing_in_gossip(self) -> tuple[str, ...]:
        """No server is missing."""
        return ()

    def is_read_replica(self, id: str) -> bool:
        """No server is one."""
        return False

    def reply(self) -> AutopilotHealthReply:
        """Return an empty health report."""
        return AutopilotHealthReply()

    def state(self) -> AutopilotState:
        """Return an empty state."""
        return AutopilotState()


class Timers:
    """Session timers that only remember."""

    def __init__(self) -> None:
        self.renewed: list[str] = []
        self.forgotten: list[str] = []

    def renew(self, session: Session) -> None:
        """Remember."""
        self.renewed.append(session.id)

    def expect(self, session: Session) -> None:
        """No session is created later."""

    def is_expiring(self, session_id: str) -> bool:
        """No session expires."""
        return False

    def forget(self, session_id: str) -> None:
        """Remember."""
        self.forgotten.append(session_id)


class NoIntrospection:
    """An agent without any facts."""

    def document(self) -> dict[str, Any]:
        """No metrics."""
        return {}

    version = metrics = document

    def host(self):
        """The same, later."""
        return succeed(self.document())

    def members(self, wan: bool = False) -> list[dict[str, Any]]:
        """No members."""
        return []

    def exposed_metrics(self) -> list[Any]:
        """No metrics."""
        return []

    def follow_metrics(self) -> Iterator[Any]:
        """An empty stream."""
        return iter(())

    def follow_log(self, level: str, json: bool) -> Iterator[Any]:
        """A log without a line."""
        return iter(())

    def profile(self, name: str, seconds: int, as_text: bool) -> bytes:
        """Return the parameters of the request."""
        return f"{name} {seconds} {as_text}".encode()


def evaluated(endpoint: Read, store: Store, request: Any, authorizer: Authorizer = ALLOW_ALL) -> tuple[int, Any]:
    """Return the current result of a read, without a view."""
    found = endpoint.function(store, request, authorizer)
    return finish(found) if isinstance(found, Generator) else found


class Served:
    """
    A door and all that is behind it.

    @ivar clock: a L{Clock}, which starts at 1000.
    """

    def __init__(self, is_leader: bool = True) -> None:
        self.clock = Clock()
        self.clock.advance(1000)
        self.history = ChangeHistory(lambda index: (self.leader.wall(), False))
        self.machine = StateMachine(history=self.history)
        self.store = self.machine.store
        self.consensus = Committing(self.machine)
        ids = (f"00000000-0000-0000-0000-{number:012d}" for number in range(1, 1_000_000))
        self.timers = Timers()
        self.leader = LeaderContext(
            self.clock.seconds,
            lambda: next(ids),
            10 * SECOND,
            "dc1",
            wall=lambda: BEGINNING + int(self.clock.seconds() * SECOND),
            lock_delays=LockDelays(),
            positions=None,
            expiry=None,
            timers=self.timers,
            servers_before=lambda release: [],
            consul_servers=list,
            unapplied=self.consensus.unapplied,
        )
        self.context = ServerContext(
            ask=lambda *call: self.door.call(*call),
            status=AgentStatus("dc1", True, is_leader, is_leader, is_leader),
            store=self.store,
            consensus=self.consensus,
            clock=self.clock,
            rng=Random(1),
            leader=self.leader,
            default_query_time=300.0,
            max_query_time=600.0,
            hold_timeout=7.0,
            node_name=lambda id: "a",
            agent=AgentContext(introspection=NoIntrospection()),
            snapshots=None,
            autopilot=NobodyLooks(),
            token_resolver=None,
            acl=ACLContext("allow"),
            acl_default_allow=True,
            is_admitted=lambda member: True,
            confirm_source=lambda datacenter, dry_run: succeed(SourceConfirmation()),
            check_shared_write=lambda: None,
            changes_role=lambda: False,
            risks_promotion=lambda: False,
            identity=ServerIdentity,
            history=self.history,
            authored=self.machine.authored,
        )
        self.context.secure = None
        self.door = Door(self.context, METHODS)

    def keep_events(self, limits: HistoryLimits | None = None) -> Feed:
        """Keep a history of the keys' changes from now on."""
        log, wall = MemoryLogStore(MemoryDisk()), lambda: BEGINNING + int(self.clock.seconds() * SECOND)
        feed = Feed(
            self.store,
            EventHistory(log, limits or HistoryLimits(), wall, lambda index: (wall(), False)),
            lambda: self.consensus.last_index,
            lambda steps: self.machine.later(steps, 0.0),
            self.consensus.last_index,
        )
        if self.consensus.last_index:
            feed.replaced()
        self.machine.observer = self.context.kv_events = feed
        self.machine.authored |= KEY_COMMANDS
        return feed

    def call(self, method: str, request: Any) -> Any:
        """Ask without a token."""
        return self.door.call(method, request, Context())

    def term(self) -> Term:
        """Return the present term."""
        return self.context.term

    def lead(self) -> None:
        """Become the leader."""
        self.context.status = self.context.status._replace(is_leader=True, leader_known=True, caught_up=True)
        self.context.term = Term(self.context)
        self.door.leader_changed()
