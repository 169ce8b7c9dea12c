"""
A client of agents that writes keys which expire, and checks when they do.

No key may expire early, and none may exist for more than a second after its time while a leader works. Only this client
writes its keys, one request after the other, so what it knows of a key is exact. A key with a request whose outcome is
unknown is given up.
"""

from collections.abc import Iterable
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from simulation.agents_clients import ClientWorld, Lost, WorkloadClient
from simulation.invariants import InvariantViolated
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: The most keys at a time.
KEYS_MAX = 4
#: The most seconds for which a leader may leave an expired key.
LATE_SECONDS = 1.0
#: The interval between two checks of the leader.
CHECK_SECONDS = 0.1
#: How long a client waits at most to renew a key in the last moment.
RENEWED_SECONDS_MAX = 3.0
#: The least difference between clocks after one has jumped. Then a key may live for a day.
JUMP_SECONDS = 10.0
#: Times are computed with floats, and stored in milliseconds.
ROUNDING_SECONDS = 0.002


class _Key:
    """
    What is known of a key since its last write.

    @ivar ttl: 0 if it does not expire.
    @ivar written: when the write started, and when it got its response.
    @ivar fastest: the highest error of a server's clock since then, C{slowest}: the lowest.
    @ivar worked: for how long a leader has worked without interruption since the key should be gone.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.value = ""
        self.ttl = 0.0
        self.written = 0.0, 0.0
        self.fastest = self.slowest = 0.0
        self.worked = 0.0

    def record_write(self, value: str, ttl: float, started_at: float, ended: float) -> None:
        """Record a successful write, with the times of its request and its response."""
        self.value, self.ttl, self.written, self.worked = value, ttl, (started_at, ended), 0.0

    def record_clock_errors(self, errors: Iterable[float]) -> None:
        """@param errors: of the servers' clocks."""
        self.fastest, self.slowest = max(self.fastest, *errors), min(self.slowest, *errors)

    @property
    def span(self) -> tuple[float, float]:
        """The earliest and the latest time at which it may expire."""
        difference = self.fastest - self.slowest + ROUNDING_SECONDS
        return self.written[0] + self.ttl - difference, self.written[1] + self.ttl + difference


class ExpiringKeysClient(WorkloadClient):
    """Writes keys that expire, and checks that they expire neither early nor late."""

    name = "expiring"

    def __init__(self, world: ClientWorld, number: int, rng: Random, cluster: MemoryCluster) -> None:
        super().__init__(world, number, rng)
        self._cluster = cluster
        self._live: list[_Key] = []
        self._keys_created = 0
        self._last_leader: tuple[MemoryAgent | None, int] = None, 0
        for server in cluster.servers:
            server.wall_offset += rng.choice((0.0, rng.uniform(-0.5, 0.5)))

    def start(self, pause: float) -> None:
        """See L{WorkloadClient}."""
        super().start(pause)
        Deferred.fromCoroutine(self._observe()).addErrback(self._world.failed)

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        rng = self._rng
        if len(self._live) < KEYS_MAX and rng.random() < 0.3:
            self._keys_created += 1
            await self._write(_Key(f"{self.client}-{self._keys_created}"))
        elif self._live:
            key, choice = rng.choice(self._live), rng.random()
            if choice < 0.6:
                await self._read(key, rng.choice(("default", "consistent")))
                return
            left = key.written[1] + key.ttl - self._now
            if choice < 0.8 and 0 < left < RENEWED_SECONDS_MAX:  # renew it just when it expires
                await deferLater(self._world.clock, max(0.0, left + rng.uniform(-0.01, 0.003)))
            await self._write(key)

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}. All keys must have their expected state."""
        for live_key in [*self._live]:
            await self._read(live_key, "consistent")
        if any(live_key.ttl and live_key.fastest - live_key.slowest < JUMP_SECONDS for live_key in self._live):
            raise Lost  # wait until they have expired

    async def _write(self, key: _Key) -> None:
        rng, started_at = self._rng, self._now
        value = key.value if key.value and rng.random() < 0.5 else self._world.next_value()
        ttl = rng.choice((0.5, 2.0, 2.0, 5.0, 10.0)) if not key.value or rng.random() < 0.8 else 0.0
        target = f"/v1/txconsul/kv/{key.name}?ttl={ttl}s" if ttl else f"/v1/kv/{key.name}"
        if key in self._live:
            self._live.remove(key)  # given up, unless the write succeeds
        key.fastest = key.slowest = self._clock_errors()[0]
        key.record_clock_errors(self._clock_errors())
        await self.request("PUT", target, value)
        key.record_write(value, ttl, started_at, self._now)
        self._live.append(key)

    async def _read(self, key: _Key, mode: str) -> None:
        started_at, written = self._now, key.written
        response = await self.request("GET", f"/v1/kv/{key.name}?{mode}")
        assert key.written == written
        key.record_clock_errors(self._clock_errors())
        earliest, latest = key.span
        if response.status == 404:
            if not key.ttl or self._now < earliest:
                when = f"{earliest - self._now:.3f} s early" if key.ttl else "without a ttl"
                raise InvariantViolated("nothing_expires_early", f"{key.name} has expired {when}", (self.client,))
            self._live.remove(key)
        elif key.ttl and started_at > latest and key.worked > LATE_SECONDS + CHECK_SECONDS:
            text = f"{key.name} exists {started_at - latest:.3f} s too long; a leader worked for {key.worked:.1f} s"
            raise InvariantViolated("expired_keys_go", text, (self.client,))
        elif not key.ttl and len(self._live) == KEYS_MAX:
            self._live.remove(key)

    # ---- the servers, as the simulation sees them ----

    @property
    def _now(self) -> float:
        return self._cluster.clock.now

    def _clock_errors(self) -> list[float]:
        return [server.wall_offset for server in self._cluster.servers]

    async def _observe(self) -> None:
        while True:
            works = self._leader_works()
            for key in self._live:
                key.record_clock_errors(self._clock_errors())
                key.worked = key.worked + CHECK_SECONDS if works and self._now > key.span[1] else 0.0
            await deferLater(self._world.clock, CHECK_SECONDS)

    def _leader_works(self) -> bool:
        """Whether the same server leads as at the last check, and commits what is proposed."""
        leader = self._cluster.leader()
        if leader is None or leader.agent is None or leader.is_paused:
            return False
        consensus = leader.agent.server.consensus
        (before, applied), self._last_leader = self._last_leader, (leader, consensus.applied_index)
        commits = consensus.applied_index > applied or consensus.last_index == consensus.applied_index
        return leader is before and consensus.has_newest_state() and commits and not leader.disk.full
