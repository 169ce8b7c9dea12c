"""
A secondary datacenter becomes the primary one when all its voters name it in C{primary_datacenter}.

The servers are restarted one by one, so for a while they differ, and any of them can lead. The system metadata has the
primary datacenter on which they last agreed. A leader that differs from it neither acts as the primary nor gives that
role up. Otherwise one leader would accept writes, and the next would undo them by replication.

A primary datacenter gives up its role only when it has accepted the new primary, since that may cost its data; see
L{txconsul.leader.replication_sources}. Until then, it is enough to remove the setting. A secondary, too, stores
the name of another primary only when it has accepted it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping

import msgspec
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.connect.ca.root_records import is_of_secondary
from txconsul.door.server_context import CurrentTerm
from txconsul.door.server_parts import RaftAccess
from txconsul.errors import InvalidRequest, NotYetWritten
from txconsul.leader.cluster_identity import ClusterIdentity, stored_identity
from txconsul.metrics.jobs import Job
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import metadata_request
from txconsul.records.operator.metadata_keys import PRIMARY_KEY, REPLACED_KEY
from txconsul.records.raft.log import Server
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, by_id
from txconsul.state.descent import primary_identity_key, stored_descent
from txconsul.state.origin import ASSIGNED, stored_origin
from txconsul.state.store import Store
from txconsul.system.scheduling.alarm import Alarm

#: Seconds between two checks while the voters differ, and while they agree.
CHECK_SECONDS, IDLE_CHECK_SECONDS = 1.0, 5.0

#: Returns the servers of a gossip pool.
Servers = Callable[[], Iterable[ServerParts]]


def possible_voters(store: Store, consensus: RaftAccess, known: Mapping[str, ServerParts]) -> list[Server]:
    """
    The voters, and the standbys of redundancy zones, which can become voters at any time.

    @param known: the servers of gossip, by ID.
    """
    config = store.tables.autopilot.rows.get("")
    has_zones = config is not None and config.zones_enabled
    standbys = {id for id, server in known.items() if has_zones and not server.read_replica}
    return [server for server in consensus.configuration.servers if not server.suffrage or server.id in standbys]


def stored_role(store: Store, datacenter: str) -> bool | None:
    """Return whether a state is that of the primary datacenter; None if it does not show that."""
    if (entry := store.tables.metadata.rows.get(PRIMARY_KEY)) is not None and entry.value:
        return entry.value == datacenter
    for root in store.tables.ca_roots.rows.values():
        if root.active:
            return not is_of_secondary(root)
    return True if _has_own_data(store) else None


def _has_own_data(store: Store) -> bool:
    """Return whether a state without a mesh has data that replication would replace, and no sign that it is a copy."""
    tables = store.tables
    if any(state.primary_modify_index != state.modify_index for state in tables.federation_states.rows.values()):
        return False  # a secondary of Consul copies these even without a mesh
    if tables.acl.policies.rows:
        return ANONYMOUS_SECRET in tables.acl.tokens.rows  # every primary has it
    # Every release that writes an origin also stores the name of a secondary's primary.
    return bool(tables.config_entries.rows) or bool(stored_origin(store) and len(tables.kv))


class PrimaryAgreement:
    """
    Compares this server's C{primary_datacenter} with that of the other servers, and with the stored one.

    @ivar primary: this server's, also if it is its own datacenter.
    @ivar wan: the servers of all datacenters.
    """

    def __init__(
        self,
        store: Store,
        consensus: RaftAccess,
        datacenter: str,
        primary: str,
        lan: Servers,
        wan: Servers,
        term: CurrentTerm,
    ) -> None:
        self._store = store
        self._consensus = consensus
        self._term = term
        self._lan = lan
        self.datacenter = datacenter
        self.primary = primary
        self.wan = wan

    def stored(self) -> str:
        """The primary datacenter in the state; empty if there is none."""
        entry = self._store.tables.metadata.rows.get(PRIMARY_KEY)
        return "" if entry is None else entry.value

    def replaced(self) -> str:
        """Return the primary that this datacenter has replaced; empty if none, or if an earlier release did that."""
        entry = self._store.tables.metadata.rows.get(REPLACED_KEY)
        return "" if entry is None else entry.value

    def stored_identity(self) -> ClusterIdentity:
        """Return the identity of the primary datacenter in the state."""
        return stored_identity(self._store, primary_identity_key(self.stored()))

    def is_changing(self) -> bool:
        """Whether this server gives its datacenter another role than the state does."""
        return stored_role(self._store, self.datacenter) not in (None, self.primary == self.datacenter)

    def is_becoming_secondary(self) -> bool:
        """Return whether this server names another primary, while the state is still that of a primary."""
        return self.primary != self.datacenter and self.is_changing()

    def may_run_duties(self) -> bool:
        """Return whether the duties of this server's role may run. Replication itself verifies a new primary."""
        return not (self.disagreement() if self.is_becoming_secondary() else self.is_changing())

    async def store_primary(self) -> None:
        """Write this server's primary datacenter to the state."""
        await self._write(PRIMARY_KEY, self.primary)

    async def store_promotion(self, id: str) -> None:
        """Note the replaced primary, and append an ID to the descent. Both count from L{store_primary} on."""
        await self._write(REPLACED_KEY, self.stored())
        before = stored_descent(self._store, self.datacenter)
        identity = ClusterIdentity(descent=(*before, id) if before else (ASSIGNED + id,))
        await self._write(primary_identity_key(self.datacenter), msgspec.json.encode(identity).decode())

    async def _write(self, key: str, value: str) -> None:
        await self._term().propose(Command.SYSTEM_METADATA, metadata_request("upsert", key, value, self.datacenter))

    def disagreement(self) -> str:
        """Return a message naming the voters that dispute whether this datacenter is the primary; empty if none do."""
        own, is_changing = self.datacenter, self.is_changing()
        if self.primary != own and is_changing:
            names = self._voters(lambda server: server is None or server.primary_datacenter == own)
            return names and f"datacenter {own} is still the primary, since these voters may treat it as that: {names}"
        if self.primary == own and not is_changing:
            if all(server.primary_datacenter in ("", own) for server in self._lan()):
                return ""
            names = self._voters(lambda server: server is not None and server.primary_datacenter not in ("", own))
            return names and f"these voters of datacenter {own} have another primary_datacenter: {names}"
        if is_changing or self._voters(lambda server: server is not None and server.primary_datacenter == own):
            return self.missing_voters()
        return ""

    def missing_voters(self) -> str:
        """Which voters do not name this datacenter explicitly, as a sentence; empty if all do."""
        own = self.datacenter
        names = self._voters(lambda server: not (server and server.names_primary and server.primary_datacenter == own))
        return names and (
            f"datacenter {own} is not the primary datacenter yet,"
            f' since these voters do not announce primary_datacenter = "{own}": {names}'
        )

    def _voters(self, matches: Callable[[ServerParts | None], bool]) -> str:
        """The names of the voters that match. A voter that gossip does not have is None, and named by its address."""
        servers = by_id(self._lan())
        voters = [(servers.get(voter.id), voter) for voter in possible_voters(self._store, self._consensus, servers)]
        return ", ".join(
            sorted(server.name if server else voter.address for server, voter in voters if matches(server))
        )

    def check_role(self) -> None:
        """@raise InvalidRequest: the voters do not agree on the role that this server gives its datacenter."""
        if self.is_changing() and (problem := self.disagreement()):
            raise InvalidRequest(problem)

    def check_shared_write(self, is_leader: bool) -> None:
        """
        Check a write that belongs to the primary datacenter, before it is committed or forwarded.

        @raise InvalidRequest: it could be lost, or would be forwarded in a circle.
        @raise NotYetWritten: the promotion is not stored yet. If it were undone now, replication would see no reason to
            pause, and would undo the write.
        """
        own, primary = self.datacenter, self.primary
        problem = self.disagreement() if is_leader and (primary == own or self.is_changing()) else ""
        if not problem and primary != own:
            problem = self._forwarding_problem()
        if problem:
            raise InvalidRequest(f"Global ACL objects and config entries cannot be changed now: {problem}")
        if is_leader and primary == own and self.is_changing():
            raise NotYetWritten(f"Datacenter {own} is still taking over as the primary")

    def _forwarding_problem(self) -> str:
        own, primary, leader = self.datacenter, self.primary, self._consensus.leader_id
        if any(server.id == leader and server.primary_datacenter == own for server in self._lan()):
            return (
                f"the leader of datacenter {own} no longer replicates from {primary},"
                f' and this server still has primary_datacenter = "{primary}"'
            )
        for server in self.wan():
            if (server.datacenter, server.primary_datacenter, server.status) == (primary, own, MemberStatus.ALIVE):
                return f"servers of the datacenters {own} and {primary} name each other's as primary_datacenter"
        return ""


class Takeover(Service):
    """While leading: store the primary datacenter once the voters agree on it, and report those that do not."""

    name = "takeover"
    _log = Logger("txconsul.leader")

    def __init__(
        self, agreement: PrimaryAgreement, clock: IReactorTime, prepare: Callable[[], Awaitable[None]]
    ) -> None:
        """@param prepare: writes what must be in the state before this datacenter acts as the primary."""
        self._agreement = agreement
        self._clock = clock
        self._prepare = prepare
        self._alarm = Alarm(clock, self._check)
        self._job = Job("takeover", clock.seconds)
        self._problem = ""
        self._duties: list[_WaitingDuty] = []

    @property
    def jobs(self) -> list[Job]:
        """Its job, while there is a problem."""
        return [self._job] if self._problem else []

    def after(self, duty: Service) -> Service:
        """Wrap a duty that depends on the role of this datacenter, so that it starts only when that is agreed."""
        self._duties.append(_WaitingDuty(duty, self._agreement))
        return self._duties[-1]

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self._problem = ""
        self._job.reset()
        self._check()

    def stopService(self) -> None:
        """Leadership was lost."""
        super().stopService()
        self._alarm.cancel()

    def _check(self) -> None:
        agreement = self._agreement
        problem = agreement.disagreement()
        if agreement.is_changing():
            must_store = not problem and not agreement.is_becoming_secondary()
        else:
            must_store = agreement.primary != agreement.datacenter and not agreement.stored()
        if must_store:
            Deferred.fromCoroutine(self._store_primary()).addCallbacks(self._on_stored, self._on_failure)
        else:
            self._start_duties()
            self._report(problem)

    async def _store_primary(self) -> None:
        agreement = self._agreement
        takes_over = agreement.primary == agreement.datacenter
        if takes_over:
            await self._prepare()
        await agreement.store_primary()
        if takes_over:
            self._log.info("This datacenter has taken over as the primary: datacenter={name}", name=agreement.primary)

    def _start_duties(self) -> None:
        for duty in self._duties:
            duty.start_if_agreed()

    def _on_stored(self, _: None) -> None:
        self._start_duties()
        self._report(self._agreement.disagreement())

    def _on_failure(self, reason: Failure) -> None:
        self._report(f"cannot store the name of the primary datacenter: {reason.getErrorMessage()}")

    def _report(self, problem: str) -> None:
        """Report the result of a check, and plan the next one."""
        if not self.running:
            return
        if not problem:
            self._job.idle()
        else:
            self._job.failed(problem, lasting=True)
            if problem != self._problem:
                self._log.warn("The change of primary_datacenter is not complete: {problem}", problem=problem)
        self._problem = problem
        self._alarm.set(self._clock.seconds() + (CHECK_SECONDS if problem else IDLE_CHECK_SECONDS))


class _WaitingDuty(Service):
    """Runs a duty once the voters agree on the leader's role for its datacenter."""

    def __init__(self, duty: Service, agreement: PrimaryAgreement) -> None:
        self._duty = duty
        self._agreement = agreement

    @property
    def jobs(self) -> Iterator[Job]:
        if self._agreement.may_run_duties():
            yield from self._duty.jobs  # type: ignore[attr-defined]

    def startService(self) -> None:
        super().startService()
        self.start_if_agreed()

    def start_if_agreed(self) -> None:
        if self.running and not self._duty.running and self._agreement.may_run_duties():
            self._duty.startService()

    def stopService(self) -> object:
        super().stopService()
        return self._duty.stopService() if self._duty.running else None
