"""
Simulates an office and two sites that only dial out, while their links fail and their servers restart.

Servers write keys in other datacenters all the time. Each confirmed write must be in its datacenter, and in no other.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import product
from random import Random

from twisted.python.failure import Failure

from simulation.failure_report import Transcript, as_violation, logged_failures
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of
from simulation.outages.datacenter import choose
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

DATACENTERS = OFFICE, *SITES = "dc1", "dc2", "dc3"
#: The weights of the faults, and the seconds for which one lasts.
FAULTS = {"cut_site": 3.0, "cut_one_way": 1.0, "cut_open_server": 1.0, "forget": 2.0, "kill": 2.0, "power_failure": 2.0}
FAULT_SECONDS = 0.5, 20.0
#: How long faults begin, and the average seconds between two faults and between two writes.
TROUBLED_SECONDS = 40.0
FAULT_PAUSE_SECONDS = 6.0
WRITE_PAUSE_SECONDS = 0.4
#: Seconds after the last fault until each server writes to each datacenter. Elections may come first.
RECOVERY_SECONDS = 40.0


class ClosedSitesWorld:
    """
    Three secured datacenters, of which two are behind NAT.

    @ivar faults: those that have begun.
    @ivar confirmed: the keys of the confirmed writes, by datacenter.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "closed-sites"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """
        Build a simulated cluster from a seed.

        @param servers: their number in each datacenter, or None to let the seed choose.
        """
        self._rng = Random(f"closed sites {seed}")
        self.seed = seed
        self.size = servers or self._rng.choice((1, 1, 3))
        self.histories_checked = 0
        settings = {"autopilot": {"server_stabilization_time": "1s"}}
        self._cluster = MemoryCluster(
            self.size, seed=seed, secure=True, datacenters=DATACENTERS, dial_out=SITES, configuration=settings
        )
        self.clock = self._cluster.clock
        self.transcript = Transcript()
        self.faults: list[str] = []
        self.confirmed: dict[str, set[str]] = {datacenter: set() for datacenter in DATACENTERS}
        self._violation: InvariantViolated | None = None
        self._writes: Counter[str] = Counter()
        self._faults_end = 0.0

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation. It is short, so C{until} is ignored.

        @raise InvariantViolated: an invariant was violated.
        """
        with logged_failures(self._failed):
            self._cluster.start()
            self._recover()
            self._trouble()
            self._recover()
            self._check_writes()

    # ---- writes ----

    @property
    def _headers(self) -> dict[str, str]:
        return {"X-Consul-Token": self._cluster.management_token}

    def _write(self) -> None:
        """Begin a write from any server to another datacenter."""
        server = self._rng.choice(self._cluster.servers)
        datacenter = self._rng.choice([name for name in DATACENTERS if name != datacenter_of(server)])
        self._writes[datacenter] += 1
        key = f"written/{datacenter}/{self._writes[datacenter]}"

        def note(result: Response | Failure) -> None:
            if not isinstance(result, Failure) and result.status == 200:
                self.confirmed[datacenter].add(key)

        server.request("PUT", f"/v1/kv/{key}?dc={datacenter}", b"x", self._headers).addBoth(note)

    def _check_writes(self) -> None:
        for datacenter, confirmed in self.confirmed.items():
            response = self._servers(datacenter)[0].ask("GET", "/v1/kv/written?keys&consistent", b"", self._headers)
            keys = set(response.json()) if response.status == 200 else set()
            foreign = {key for key in keys if not key.startswith(f"written/{datacenter}/")}
            self._require("confirmed_writes_stay", confirmed <= keys, f"{datacenter} lacks {sorted(confirmed - keys)}")
            self._require("writes_reach_their_datacenter", not foreign, f"{datacenter} has {sorted(foreign)}")

    def _recover(self) -> None:
        deadline = self.clock.now + RECOVERY_SECONDS
        while (problem := next(self._broken_links(), "")) and self.clock.now < deadline:
            self._cluster.advance(1.0)
        self._require("links_return", not problem, problem)

    def _broken_links(self) -> Iterator[str]:
        for server, datacenter in product(self._cluster.servers, DATACENTERS):
            if server.agent is None or not server.agent.ready.called:
                yield f"{server.name} is not ready"
            elif (response := server.ask("PUT", f"/v1/kv/works?dc={datacenter}", b"x", self._headers)).status != 200:
                yield f"{server.name} cannot write to {datacenter}: {response.text[:200]}"

    def _require(self, rule: str, holds: bool, text: str) -> None:
        if self._violation is not None or not holds:
            raise self._violation or InvariantViolated(rule, text)

    def _failed(self, reason: Failure) -> None:
        self._violation = self._violation or as_violation(reason)

    # ---- faults ----

    def _trouble(self) -> None:
        """Write, and begin faults, until the last fault has ended."""
        last_begin = self._faults_end = self.clock.now + TROUBLED_SECONDS
        while self.clock.now <= self._faults_end:
            self._write()
            if self.clock.now < last_begin and self._rng.random() < WRITE_PAUSE_SECONDS / FAULT_PAUSE_SECONDS:
                self._begin(choose(self._rng, FAULTS))
            self._cluster.advance(self._rng.expovariate(1 / WRITE_PAUSE_SECONDS))

    def _begin(self, kind: str) -> None:
        rng, wire = self._rng, self._cluster.wire
        seconds = rng.uniform(*FAULT_SECONDS)
        site = [server.name for server in self._servers(rng.choice(SITES))]
        office = [server.name for server in self._servers(OFFICE)]
        if kind == "forget":
            wire.forget(site, office)
            where = site
        elif kind.startswith("cut"):
            office = [rng.choice(office)] if kind == "cut_open_server" else office
            directions = [(site, office), (office, site)]
            for direction in [rng.choice(directions)] if kind == "cut_one_way" else directions:
                wire.cut(*direction)
                self.clock.callLater(seconds, wire.mend, *direction)
            where = [*site, *office]
        else:
            victim = rng.choice(self._cluster.servers)
            if victim.is_up:
                victim.kill(silent=kind == "power_failure", loses=rng)
                self.clock.callLater(seconds, victim.start)
            where = [victim.name]
        self._faults_end = max(self._faults_end, self.clock.now + seconds)
        self.faults.append(f"{kind} for {seconds:.1f} s at {', '.join(where)}")
        self.transcript.add(self.clock.now, f"*> {self.faults[-1]}")

    def _servers(self, datacenter: str) -> list[MemoryAgent]:
        return [server for server in self._cluster.servers if datacenter_of(server) == datacenter]
