"""
Changes the gossip keys of a secured cluster in its state, from which the agents fetch them.

A rotation installs a new key, uses it, and removes the others. The phase follows from the stored keys, so any leader
goes on with it. The next phase begins when all living members have confirmed the present keys by a tag, or at a
deadline. Each leader rotates its LAN pool, and that of the primary datacenter also the WAN pool. A secondary begins
when the WAN's keys arrive with another rotation's number.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.connect.ca.agents_authority import new_gossip_key
from txconsul.errors import InvalidRequest
from txconsul.gossip.pool import GossipPool
from txconsul.leader.secure.writer import SecureWriter
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.operator.keyring import KeyringResponse
from txconsul.records.secure.cluster import SecureCluster
from txconsul.records.secure.gossip import DONE, INSTALL, REMOVE, USE, PoolRotation, RingRotation
from txconsul.serf.keyring_tag import RING_TAG, ring_digest
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.state.secure import CLUSTER_WATCH
from txconsul.swim.keyring import KEYS_MAX, Keyring

LAN, WAN = "lan", "wan"
#: A phase lasts at least so long, so that an agent that has just received the former keys has joined the pool.
PHASE_SECONDS_MIN = 5.0
#: It lasts at most so long, and longer for each member, since large pools spread their requests.
PHASE_SECONDS_MAX, SECONDS_PER_MEMBER = 60.0, 0.05
#: How long a request of C{/v1/operator/keyring} waits for the members: less than the timeout of calls between agents.
REQUEST_SECONDS = 30.0
#: The pause between two looks at the members' tags.
POLL_SECONDS = 0.5
#: The most names of members in a list.
NAMES_MAX = 20
_UNCONFIRMED = "has not fetched the present keys from the servers"


class _Ring(NamedTuple):
    """The stored keys of one pool. @ivar pool: L{LAN} or L{WAN}."""

    pool: str
    keys: tuple[str, ...]
    rotation: RingRotation

    @classmethod
    def of(cls, cluster: SecureCluster, pool: str) -> _Ring:
        """Return the keys of the LAN pool or of the WAN pool from the cluster's record."""
        if pool == WAN:
            return cls(pool, cluster.wan_keys, cluster.wan_rotation)
        return cls(pool, cluster.lan_keys, cluster.lan_rotation)

    def fields(self) -> dict[str, Any]:
        """Return the ring as fields of a L{SecureCluster}."""
        return {f"{self.pool}_keys": self.keys, f"{self.pool}_rotation": self.rotation}

    def begin(self, number: int, key: str) -> _Ring:
        """
        Return the ring with a new rotation that has installed C{key}. The new rotation replaces a running rotation,
        whose key a removed agent may know.
        """
        keys = self.keys[: KEYS_MAX - 1]
        return _Ring(self.pool, (*keys, key), RingRotation(number=number, target=key))

    def advance(self) -> _Ring:
        """
        Return the ring in the next phase of its rotation: the new key is used, or, if it is in use, the other keys are
        removed.
        """
        target = self.rotation.target
        if self.keys[0] == target:
            return _Ring(self.pool, (target,), RingRotation(number=self.rotation.number))
        return self._replace(keys=(target, *(key for key in self.keys if key != target)))

    def after(self, operation: str, key: bytes) -> _Ring:
        """
        Return the ring after installing, using or removing a key.

        @raise InvalidRequest: the operation C{install}, C{use} or C{remove} is not possible.
        """
        if self.rotation.target:
            raise InvalidRequest("A rotation of the gossip keys is running. Try again when it has ended")
        ring = Keyring([*map(b64decode, self.keys)])
        {"install": ring.install, "use": ring.use, "remove": ring.remove}[operation](key)
        return self._replace(keys=tuple(b64encode(one).decode() for one in ring.keys))


class GossipKeys(StateWatcher):
    """
    Rotates and changes the gossip keys of a secured cluster, while this server is the leader. L{listed} and
    L{other_datacenters} work on any server.
    """

    def __init__(self, writer: SecureWriter, lan: GossipPool, wan: GossipPool | None) -> None:
        """Prepare the leader's duty for the keys of the LAN pool and, if this server has one, of the WAN pool."""
        server = writer.server
        super().__init__(server.store, server.clock)
        self._server, self._writer = server, writer
        self._pools = {LAN: lan, WAN: wan}
        #: By pool: its keys, and when this leader first saw them.
        self._seen: dict[str, tuple[tuple[str, ...], float]] = {}
        self._is_writing = False
        self._job = Job("gossip_key_rotation", server.clock.seconds)
        self.jobs = [self._job]

    def startService(self) -> None:
        """
        Resume any unfinished rotation of the gossip keys, because this server has become the leader.

        A rotation has three phases: install, use and remove. The time limit of each pool's present phase starts again.
        """
        self._seen.clear()
        super().startService()

    # ---- requests ----

    async def rotate(self, local_only: bool) -> None:
        """
        Begin to replace the gossip keys with new keys. With C{local_only}, only this datacenter's LAN pool gets a new
        key. Otherwise all pools do, and the call must be made in the primary datacenter.
        """

        async def begin() -> None:
            cluster = self._writer.cluster
            number = cluster.lan_rotation.number if local_only else cluster.wan_rotation.number + 1
            pools = (LAN,) if local_only else self._own_pools()
            await self._write(_Ring.of(cluster, pool).begin(number, self._new_key()) for pool in pools)

        await self._writer.exclusively(begin)

    def progress(self) -> list[PoolRotation]:
        """
        Return the progress of the key rotation in this datacenter's LAN pool and, in the primary datacenter, in the WAN
        pool.
        """
        cluster = self._writer.cluster
        return [self._progress(_Ring.of(cluster, pool)) for pool in self._own_pools()]

    def other_datacenters(self) -> list[str]:
        """
        Return the names of the other datacenters of the cluster, including datacenters whose servers are all down.
        """
        cluster = self._writer.state.cluster
        if cluster is None:
            return self._server.other_datacenters()
        return sorted(known.name for known in cluster.datacenters)

    def listed(self, wan: bool) -> KeyringResponse:
        """
        Return this server's gossip keys for the WAN pool if C{wan} is true, and otherwise for the LAN pool. The
        response also says how many members have confirmed that they have the same keys.
        """
        pool = self._pools[WAN if wan else LAN]
        keys = [] if pool is None or pool.keyring is None else [b64encode(key).decode() for key in pool.keyring.keys]
        return self._response(WAN if wan else LAN, keys, is_list=True)

    async def change(self, operation: str, key: bytes) -> list[KeyringResponse]:
        """
        Install, use or remove a gossip key in this datacenter's LAN pool. The primary datacenter does the same in the
        WAN pool.

        Then wait at most L{REQUEST_SECONDS} for the pools' members to confirm the change.

        @return: a response for each pool. If one pool refuses the operation, no pool is changed.
        """
        pools = self._own_pools()
        refusals: list[KeyringResponse] = []

        async def write() -> None:
            before, after = [_Ring.of(self._writer.cluster, pool) for pool in pools], []
            for ring in before:
                try:
                    after.append(ring.after(operation, key))
                except InvalidRequest as error:
                    datacenter = self._server.status.datacenter
                    refusals.append(KeyringResponse(wan=ring.pool == WAN, datacenter=datacenter, error=str(error)))
            if not refusals and after != before:
                await self._write(after)

        await self._writer.exclusively(write)
        deadline = self._clock.seconds() + REQUEST_SECONDS
        while not refusals:
            responses = [self._response(pool, _Ring.of(self._writer.cluster, pool).keys) for pool in pools]
            if self._clock.seconds() >= deadline or not any(response.error for response in responses):
                return responses
            await deferLater(self._clock, POLL_SECONDS)
        return refusals

    def _response(self, pool: str, keys: Sequence[str], is_list: bool = False) -> KeyringResponse:
        members = self._living(pool)
        late = _without(keys, members)
        confirmed = len(members) - len(late)
        return KeyringResponse(
            wan=pool == WAN,
            datacenter=self._server.status.datacenter,
            messages=dict.fromkeys(late[:NAMES_MAX], _UNCONFIRMED),
            keys=dict.fromkeys(keys if is_list else (), confirmed),
            primary_keys=dict.fromkeys(keys[:1] if is_list else (), confirmed),
            num_nodes=len(members),
            error=f"{confirmed}/{len(members)} nodes reported success" if late and not is_list else "",
        )

    # ---- the phases ----

    def _check(self) -> None:
        self._watch_keys(CLUSTER_WATCH)
        cluster = self._writer.state.cluster
        if cluster is None or self._is_writing:
            return
        rings = [_Ring.of(cluster, pool) for pool in self._own_pools()]
        ended = [ring for ring in rings if self._age(ring) >= PHASE_SECONDS_MIN and self._has_ended(ring)]
        if ended or cluster.lan_rotation.number != cluster.wan_rotation.number:
            self._is_writing = True
            writing = Deferred.fromCoroutine(self._take_step(ended))
            self._job.track(writing).addCallbacks(self._on_written, self._on_failure)
        elif any(ring.rotation.target for ring in rings):
            self._check_in(POLL_SECONDS)
        else:
            self._job.idle()

    def _has_ended(self, ring: _Ring) -> bool:
        """Whether a ring is in a phase that another follows, and need not wait for its members any more."""
        if not ring.rotation.target:
            return False
        members = self._living(ring.pool)
        return not _without(ring.keys, members) or self._is_overdue(ring, members)

    async def _take_step(self, ended: Sequence[_Ring]) -> None:
        async def write() -> None:
            cluster = self._writer.cluster
            rings = {ring.pool: ring.advance() for ring in ended if ring == _Ring.of(cluster, ring.pool)}
            if cluster.lan_rotation.number != cluster.wan_rotation.number:
                rings[LAN] = _Ring.of(cluster, LAN).begin(cluster.wan_rotation.number, self._new_key())
            await self._write(rings.values())

        for ring in ended:
            if late := _without(ring.keys, self._living(ring.pool)):
                self._log.warn(
                    "The rotation of the {pool} gossip key goes on without {count} members, which did not confirm the"
                    " keys in time: {names}",
                    pool=ring.pool.upper(),
                    count=len(late),
                    names=", ".join(late[:NAMES_MAX]),
                )
        await self._writer.exclusively(write)

    def _on_written(self, _: object) -> None:
        self._is_writing = False
        self._check_in(0)

    def _on_failure(self, reason: Failure) -> None:
        self._is_writing = False
        self._try_again(reason, "Cannot go on with the rotation of the gossip keys")

    async def _write(self, rings: Iterable[_Ring]) -> None:
        rings = list(rings)
        if rings:
            await self._writer.change_cluster(**{name: value for one in rings for name, value in one.fields().items()})
        for ring in rings:
            self._log.info("Changed the gossip keys pool={pool} keys={count}", pool=ring.pool, count=len(ring.keys))

    def _progress(self, ring: _Ring) -> PoolRotation:
        members = self._living(ring.pool)
        late = _without(ring.keys, members)
        absent = sorted((self._recorded(ring.pool) or set()) - {member.name.lower() for member in members})
        if ring.rotation.target:
            phase = USE if ring.keys[0] == ring.rotation.target else INSTALL
        else:
            phase = REMOVE if late and not self._is_overdue(ring, members) else DONE
        return PoolRotation(
            wan=ring.pool == WAN,
            datacenter=self._server.status.datacenter,
            rotation=ring.rotation.number,
            phase=phase,
            members=len(members),
            confirmed=len(members) - len(late),
            unconfirmed=tuple(late[:NAMES_MAX]),
            absent=tuple(absent[:NAMES_MAX]),
            num_absent=len(absent),
        )

    def _age(self, ring: _Ring) -> float:
        """The seconds since this leader first saw a pool's present keys."""
        keys, since = self._seen.get(ring.pool, ((), 0.0))
        if keys != ring.keys:
            since = self._clock.seconds()
            self._seen[ring.pool] = ring.keys, since
        return self._clock.seconds() - since

    def _is_overdue(self, ring: _Ring, members: Sequence[Member]) -> bool:
        return self._age(ring) >= PHASE_SECONDS_MAX + SECONDS_PER_MEMBER * len(members)

    # ---- the state and the members ----

    def _own_pools(self) -> tuple[str, ...]:
        return (LAN,) if self._server.primary else (WAN, LAN)

    def _new_key(self) -> str:
        return new_gossip_key(self._writer.entropy)

    def _recorded(self, pool: str) -> set[str] | None:
        """The names, in lower case, of the agents that belong to a pool; None while this server has no state."""
        state = self._writer.state
        if state.cluster is None:
            return None
        if pool == LAN:
            return set(state.agents)
        names = {f"{name}.{self._server.status.datacenter}" for name in state.servers}
        others = state.cluster.datacenters
        return names | {f"{server.name}.{other.name}".lower() for other in others for server in other.servers}

    def _living(self, pool: str) -> list[Member]:
        """The members that can confirm keys. One without a record gets none, or was invented by another member."""
        gossip, recorded = self._pools[pool], self._recorded(pool)
        members = () if gossip is None or gossip.node is None else gossip.core.members
        alive = (member for member in members if member.status is MemberStatus.ALIVE)
        return [member for member in alive if recorded is None or member.name.lower() in recorded]


def _without(keys: Sequence[str], members: Iterable[Member]) -> list[str]:
    """The names of the members that have not confirmed these keys."""
    digest = ring_digest(keys)
    return sorted(member.name for member in members if member.tags.get(RING_TAG) != digest)
