"""Tries what users need of this agent: a write, a read, a certificate, a login, and the other datacenters."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.agent.read_probe import PROBE_SECONDS, RESULT_SECONDS, RETRY_SECONDS, ReadProbe
from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import error_message, raise_own_class, within
from txconsul.api.methods.kv import keys
from txconsul.api.methods.operator import status
from txconsul.basics.wording import join_names
from txconsul.door.door_context import DoorContext, NextHop
from txconsul.door.method_registry import as_server
from txconsul.errors import (
    UNKNOWN_ACCESSOR,
    NoLeader,
    PermissionDenied,
    RetryLater,
    TooManyRequests,
    Unavailable,
)
from txconsul.features.doctor.reports.commit_probe import CommitProbe
from txconsul.features.doctor.rules.agents import SLOW_SYNC
from txconsul.features.doctor.rules.primaries import NO_COMMON_PRIMARY, compare_primaries
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.metrics.jobs import public_text
from txconsul.metrics.metrics import Gauge
from txconsul.net.shared_results import SharedResults
from txconsul.records.acl.oidc import OIDC
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.operator.doctor import PrimaryChoice
from txconsul.records.operator.probes import (
    COMMIT,
    DATACENTER,
    LOGIN,
    PROBE_FAILED,
    PROBE_OK,
    PROBE_UNKNOWN,
    READ,
    SAME_LEADER,
    SAME_PRIMARY,
    SIGN,
    STORE,
    TOKENS,
    CommittedEntry,
    ProbeResult,
    UnfinishedWork,
)
from txconsul.records.query import Context
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts

if TYPE_CHECKING:
    from txconsul.door.acl_context import AuthMethodTypes
    from txconsul.raft.runner.consensus import Consensus
    from txconsul.records.acl.objects import ACLAuthMethod

#: A write to the disk hangs after so many seconds.
HANGING_SECONDS = 2.0
#: Seconds for which a signature that has succeeded is used again. It may be the work of another service, such as Vault.
SIGNATURE_SECONDS = 10.0
#: The longest time in seconds that a scrape of Prometheus waits for the probes.
SCRAPE_SECONDS = 0.5
#: An older result is no longer a metric, and a failure after it begins a new series.
_SERIES_SECONDS = 330.0
#: Seconds for a server to name its leader.
_LEADER_SECONDS = 1.0
#: Seconds between two looks at this server's log.
_LOOK_SECONDS = 0.02
#: A token that does not exist, so that no server has it in a cache.
_NO_SUCH_TOKEN = Context(token="txconsul-probe", source="probe")


class _CannotProbe(Unavailable):
    """A probe cannot be made, so its result is not known."""


class _Latest(NamedTuple):
    """The last result of a probe, and its time by the reactor's clock."""

    result: ProbeResult
    at: float


class Probes:
    """
    Tests whether the operations that users need, such as a write and a read, work at this agent.

    The probes run only on request, and all requests share them. A client agent only reads, and compares the leaders
    that the servers name. A follower asks the leader to commit a Raft entry, and waits until the entry is on the
    follower's own disk. So a disk that hangs shows at once, even in an idle cluster.
    """

    def __init__(
        self,
        context: DoorContext,
        consensus: Consensus | None,
        routing: Routing,
        wall_ns: Callable[[], int],
        *,
        servers: Callable[[], list[ServerParts]],
        primaries: Callable[[], tuple[PrimaryChoice, ...]],
    ) -> None:
        """
        Prepare the probes, without running any.

        @param consensus: None in a client agent.
        @param servers: returns the servers of this datacenter.
        @param primaries: returns the primary datacenters that the servers of all datacenters are known to have.
        """
        self._context = context
        self._clock = context.clock
        self._consensus = consensus
        self._routing = routing
        self._wall_ns = wall_ns
        self._servers = servers
        self._primaries = primaries
        self._commits = None if consensus is None else CommitProbe(consensus, self._clock)
        self._rounds: SharedResults[tuple[ProbeResult, ...]] = SharedResults(
            self._clock, lambda _: RESULT_SECONDS, 2 * PROBE_SECONDS
        )
        self._reads = ReadProbe(context, consensus, routing)
        self._latest: Mapping[tuple[str, str], _Latest] = {}

    def run(self, skipped: frozenset[str] = frozenset()) -> Deferred[tuple[ProbeResult, ...]]:
        """
        Run all probes of this agent, such as a write and a read, and return their results. This takes at most
        L{PROBE_SECONDS}, and the Deferred does not fail.

        @param skipped: the datacenters that are not called. Their result is unknown, and their gauges stay.
        """
        return self._rounds.get(skipped, lambda: Deferred.fromCoroutine(self._run(skipped)))

    async def reaches(self, datacenter: str) -> bool:
        """Return whether a consistent read in another datacenter works within L{_LEADER_SECONDS}."""
        [result] = await self._probe(DATACENTER, partial(self._reads.read, datacenter), datacenter, _LEADER_SECONDS)
        return result.state == PROBE_OK

    def refresh_gauges(self) -> Deferred[object]:
        """
        Run all of the doctor's probes, such as a test write, so that their metrics are fresh when Prometheus scrapes
        them.

        The returned Deferred fires after at most L{SCRAPE_SECONDS}. A slower probe updates its metric for the next
        scrape.
        """
        return self.run().addTimeout(SCRAPE_SECONDS, self._clock, lambda *_: None)  # type: ignore[return-value]

    def gauges(self) -> Iterator[Gauge]:
        """Yield the gauge C{probe.failing} for each probe that ran recently: 1 if the probe failed, and otherwise 0."""
        for result, at in self._latest.values():
            if self._clock.seconds() - at <= _SERIES_SECONDS:
                labels = (("name", result.name), ("subject", result.subject))
                yield Gauge("probe.failing", int(result.state == PROBE_FAILED), labels[: 2 if result.subject else 1])

    def failing(self) -> set[str]:
        """Return the subjects of the probes that ran recently and failed. A subject may be empty."""
        return {dict(gauge.labels).get("subject", "") for gauge in self.gauges() if gauge.value}

    def commit(self) -> Deferred[CommittedEntry]:
        """Return a Deferred that fires when this server, which must be the leader, has committed a Raft entry."""
        assert self._commits is not None
        return self._commits.commit()

    def unfinished(self) -> tuple[UnfinishedWork, ...]:
        """
        Return the writes to this server's disk that seem to hang, each with how long it has been running.

        A write counts after L{HANGING_SECONDS}, or already after the shorter time C{SLOW_SYNC} if the disk has hung
        recently.
        """
        if self._consensus is None:
            return ()
        ages = self._consensus.unfinished_writes()
        has_hung = max(self._consensus.recent_syncs(HANGING_SECONDS), default=0.0) >= HANGING_SECONDS
        age_min = SLOW_SYNC / SECOND if has_hung else HANGING_SECONDS
        return tuple([UnfinishedWork(work=work, age=int(age * SECOND)) for work, age in ages.items() if age >= age_min])

    # ---- one round ----

    async def _run(self, skipped: frozenset[str]) -> tuple[ProbeResult, ...]:
        outcomes = await DeferredList([Deferred.fromCoroutine(probe) for probe in self._start(skipped)])
        results = [self._with_start(result) for _, probe_results in outcomes for result in probe_results]
        now = self._clock.seconds()
        skipped_results = {key: latest for key, latest in self._latest.items() if latest.result.subject in skipped}
        self._latest = skipped_results | {(result.name, result.subject): _Latest(result, now) for result in results}
        return (*results, *[ProbeResult(name=DATACENTER, subject=one, state=PROBE_UNKNOWN) for one in sorted(skipped)])

    def _start(self, skipped: frozenset[str]) -> Iterator[Coroutine[Any, Any, list[ProbeResult]]]:
        server = as_server(self._context)
        if self._consensus is not None:
            yield self._probe_write(self._consensus)
        yield self._probe(READ, self._reads.read)
        yield self._probe(SAME_LEADER, self._compare_leaders)
        if server is None:
            return
        if server.status.is_leader and hasattr(server, "authority"):
            yield self._probe(SIGN, partial(server.authority.probe, SIGNATURE_SECONDS))
        for method in server.store.acl_logins.methods()[1] if server.status.is_leader else ():
            if method.type == OIDC:
                yield self._probe(LOGIN, partial(self._reach_provider, server.acl.methods, method), method.name)
        choices = self._primaries()
        for name in server.other_datacenters():
            if name not in skipped:
                yield self._probe_datacenter(name)
            yield self._probe(SAME_PRIMARY, partial(self._compare_primaries, name, choices), name)

    async def _probe(
        self,
        name: str,
        attempt: Callable[[], Awaitable[bool | None]],
        subject: str = "",
        seconds: float = PROBE_SECONDS,
    ) -> list[ProbeResult]:
        """
        Run one probe with a time limit, and return its result.

        @param attempt: raises if the probe fails. Its result is True if requests of users were the evidence.
        """
        result, started = ProbeResult(name=name, subject=subject, state=PROBE_OK), self._clock.seconds()
        try:
            from_traffic = await within(seconds, self._clock, Deferred.fromCoroutine(self._reads.twice(attempt)))
            result = replace(result, from_traffic=bool(from_traffic))
        except (_CannotProbe, TooManyRequests, RetryLater) as error:
            result = replace(result, state=PROBE_UNKNOWN, error=public_text(error))
        except Exception as error:  # a user's request would fail with it, too
            result = replace(result, state=PROBE_FAILED, error=public_text(error_message(Failure(error))))
        return [replace(result, duration=int((self._clock.seconds() - started) * SECOND))]

    def _with_start(self, result: ProbeResult) -> ProbeResult:
        """Return a probe's result, for a failure with the time at which the probe began to fail."""
        if result.state != PROBE_FAILED:
            return result
        previous = self._latest.get((result.name, result.subject))
        if previous is not None and previous.result.since and self._clock.seconds() - previous.at <= _SERIES_SECONDS:
            return replace(result, since=previous.result.since)
        return replace(result, since=pack_time(self._wall_ns() - result.duration))

    # ---- the probes ----

    async def _probe_write(self, consensus: Consensus) -> list[ProbeResult]:
        """Have an entry committed, then wait until it is on this server's disk."""
        entry, deadline = CommittedEntry(), self._clock.seconds() + PROBE_SECONDS

        async def commit() -> bool:
            nonlocal entry
            entry = await self._commit_at_leader(consensus)
            return entry.from_traffic

        async def store() -> bool:
            while consensus.durable_index < entry.index:
                await deferLater(self._clock, _LOOK_SECONDS)
            return entry.from_traffic

        results = await self._probe(COMMIT, commit)
        if not entry.index:
            return results
        seconds = deadline - self._clock.seconds()
        [stored] = await self._probe(STORE, store, seconds=seconds)
        if stored.state == PROBE_FAILED:
            if seconds < HANGING_SECONDS:  # the commit has used up the time
                return results
            stored = replace(stored, error=f"a committed entry was not stored within {HANGING_SECONDS:g} s")
        return [*results, stored]

    async def _probe_datacenter(self, name: str) -> list[ProbeResult]:
        """Read in another datacenter. A secondary that responds may still be unable to check tokens."""
        reading = Deferred.fromCoroutine(self._probe(DATACENTER, partial(self._reads.read, name), name))
        if self._context.token_resolver is None or name == self._context.primary:
            return await reading
        tokens = await self._probe(TOKENS, partial(self._send_unknown_token, name), name)
        [read] = await reading
        return [read, *tokens] if read.state == PROBE_OK else [read]

    async def _commit_at_leader(self, consensus: Consensus) -> CommittedEntry:
        if consensus.is_leader:
            return await self.commit()
        leader = next((server for server in self._servers() if server.id == consensus.leader_id), None)
        if leader is None:
            raise NoLeader()
        if not leader.has_extensions:
            raise _CannotProbe("a leader of Consul commits nothing without a change of data")
        asking = self._routing.forwarder.ask(leader, status.commit.name, DCSpecificRequest())
        entry: CommittedEntry = await asking.addErrback(raise_own_class)
        return entry

    async def _send_unknown_token(self, datacenter: str) -> None:
        """
        Check that another datacenter can resolve tokens. If it can, it responds that the probe's token does not exist.
        Otherwise it applies C{down_policy}.
        """
        request = KeyRequest(datacenter=datacenter, key=b"txconsul probe")
        try:
            await self._routing.forwarder.send(NextHop.DATACENTER, keys.get.name, request, _NO_SUCH_TOKEN)
        except PermissionDenied as error:
            if UNKNOWN_ACCESSOR in str(error):
                raise Unavailable("it gets no response from the primary datacenter") from error

    async def _reach_provider(self, methods: AuthMethodTypes, method: ACLAuthMethod) -> None:
        await (await methods.browser_login(method)).probe()

    async def _compare_leaders(self) -> None:
        """
        Raise an error unless all servers name the same leader. Servers that do not respond are left out. A difference
        counts if it is still there after a pause.
        """
        groups = await self._servers_by_leader()
        if len(groups) > 1:
            await deferLater(self._clock, RETRY_SECONDS)
            groups = await self._servers_by_leader()
        if not groups:
            raise _CannotProbe(f"no response within {_LEADER_SECONDS:g} s")
        if len(groups) > 1 or "" in groups:
            parts = [f"{leader or 'no leader'} at {join_names(names)}" for leader, names in sorted(groups.items())]
            raise Unavailable("; ".join(parts))

    async def _servers_by_leader(self) -> dict[str, list[str]]:
        """Ask the living servers for their leader, and return their names grouped by the leader's name."""
        servers, request = self._servers(), DCSpecificRequest(datacenter=self._context.status.datacenter)
        names_by_address = {server.address: server.name for server in servers}
        others = [one for one in servers if one.status is MemberStatus.ALIVE and one.name != self._context.own_name]
        ask = self._routing.forwarder.ask
        calls = [within(_LEADER_SECONDS, self._clock, ask(server, status.leader.name, request)) for server in others]
        replies = await DeferredList(calls, consumeErrors=True)
        leaders = {server.name: reply for server, (ok, reply) in zip(others, replies, strict=True) if ok}
        if self._consensus is not None:
            leaders[self._context.own_name] = self._consensus.leader_address
        groups: dict[str, list[str]] = {}
        for name, leader in sorted(leaders.items()):
            groups.setdefault(names_by_address.get(leader, leader), []).append(name)
        return groups

    async def _compare_primaries(self, datacenter: str, choices: tuple[PrimaryChoice, ...]) -> None:
        theirs = {choice.primary for choice in choices if choice.datacenter == datacenter}
        if not theirs:
            raise _CannotProbe("none of its servers is alive and has named its primary")
        own = self._context.primary or self._context.status.datacenter
        if theirs == {own}:
            return
        finding = compare_primaries(choices)
        if finding is not None and finding.problem == NO_COMMON_PRIMARY:
            raise _CannotProbe("no datacenter is configured as the primary")
        raise Unavailable(f"its primary is {join_names(sorted(theirs - {own}))}, not {own}")
