"""
Simulates servers in redundancy zones. Servers and whole zones are lost and return, while an operator works.

Each fault leaves a majority of the voters. So the cluster must survive all of them, one after the other.
"""

from collections import Counter
from random import Random

from twisted.python.failure import Failure

from simulation.doctor.rules import DoctorRules
from simulation.failure_report import Transcript, logged_failures
from simulation.invariants import InvariantViolated
from simulation.slow_snapshots import slow_snapshots
from txconsul.net.http_client.http1 import Response
from txconsul.records.raft.log import Suffrage
from txconsul.testing.memory_agent import Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: The zone of each server, as one letter. A server with C{-} has none, and one with a capital is a read replica.
LAYOUTS = ("aabbcc", "aabbcc", "abcabc", "aaabc", "aabbccA", "aabcde", "aabbc-")
#: The kinds of changes. Some are more frequent.
CHANGES = (*("lose_server", "lose_zone") * 3, "repair", "repair", "leave", "transfer", "restore", "switch_off")
#: In so many seconds after a change, the voters must be right.
SETTLING_SECONDS = 90.0
#: How long they must stay as they are in the end.
STABLE_SECONDS = 25.0
#: The leader cannot know of a fault that is so recent.
UNNOTICED_SECONDS = 0.05
_SETTINGS = "/v1/operator/autopilot/configuration"


class ZonesWorld:
    """
    @ivar transcript: what happened.
    @ivar faults: describes the configuration.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "zones"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: is ignored: the seed chooses a layout."""
        rng = self._rng = Random(f"zones {seed}")
        self.seed = seed
        layout = rng.choice(LAYOUTS)
        autopilot = {"cleanup_dead_servers": rng.random() < 0.8, "min_quorum": rng.choice((0, 0, 3, 5))}
        self.size, self.faults = len(layout), f"zones {layout}, {autopilot}"
        self._minimum = max(3, autopilot["min_quorum"])
        configuration = {
            "performance": {"raft_multiplier": 1},
            "retry_interval": "5s",
            "autopilot": {**autopilot, "redundancy_zone_tag": "zone"},
        }
        # Either all servers form the first group, or the first three, which may be in two zones.
        first = rng.choice((3, sum(not letter.isupper() for letter in layout)))
        self.cluster = MemoryCluster(first, seed=seed, configuration=configuration)
        for letter in layout[first:]:
            self.cluster.add(read_replica=letter.isupper())
        self._zones: dict[MemoryAgent, str] = {}
        for server, letter in zip(self.cluster.servers, layout, strict=True):
            server.configuration["node_meta"] = {} if letter == "-" else {"zone": letter.lower()}
            if not letter.isupper():
                self._zones[server] = letter.strip("-")
        self.clock = self.cluster.clock
        self.transcript = Transcript()
        self.histories_checked = 0
        self._failures: list[Failure] = []
        self._lost: list[MemoryAgent] = []
        self._lost_at = 0.0
        self._is_on = True
        self._voters: list[MemoryAgent] = []
        self._changes = 0
        self._seen: object = None
        self._archive = b""

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: make no more changes after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        with logged_failures(self._failures.append), slow_snapshots(self.seed):
            self.cluster.start()
            self._settle()
            self._archive = self._request("GET", "/v1/snapshot").body
            for _ in range(self._rng.randint(2, 5)):
                if until is None or self.clock.now < until:
                    getattr(self, f"_{self._rng.choice(CHANGES)}")()
                    self._settle()
            self._repair()
            self._settle()
            changes = self._changes
            self._watch(STABLE_SECONDS)
            if changes != self._changes:
                raise InvariantViolated("voters_stay", "the voters change without a fault")
            if all(self._zones.values()):  # a server without a zone is a finding
                DoctorRules(self.cluster, "").check_findings_end()
        if self._failures:
            raise InvariantViolated("nothing_fails_unforeseen", self._failures[0].getTraceback())

    # ---- changes ----

    def _trace(self, line: str) -> None:
        self.transcript.add(self.clock.now, f"*> {line}")

    def _working(self) -> list[MemoryAgent]:
        """Without read replicas: they never vote, so their loss would change nothing that this world checks."""
        return [server for server in self._zones if server not in self._lost]

    def _can_lose(self, servers: list[MemoryAgent]) -> bool:
        """Return whether a majority remains. Without one no vote can change; the world C{ordinary} recovers that."""
        remaining = [voter for voter in self._voters if voter not in servers and voter not in self._lost]
        return 2 * len(remaining) > len(self._voters)

    def _lose(self, server: MemoryAgent, how: str) -> None:
        self._trace(f"{server.name} is lost: {how}")
        self._lost.append(server)
        self._lost_at = self.clock.now
        if how == "cut off":
            self.cluster.part([server.name], [other.name for other in self.cluster.servers if other is not server])
        else:
            server.kill(silent=how == "no power")

    def _how(self) -> str:
        return self._rng.choice(("killed", "no power", "cut off"))

    def _lose_server(self) -> None:
        server = self._rng.choice([server for server in self._working() + self._voters if server not in self._lost])
        if self._can_lose([server]):
            self._lose(server, self._how())

    def _lose_zone(self) -> None:
        """Its servers fail at once, or the standbys about when the leader notices that the voter has failed."""
        zone, how = self._rng.choice([*filter(None, map(self._zones.get, self._working()))]), self._how()
        servers = [server for server in self._working() if self._zones[server] == zone]
        pause = self._rng.choice((0.0, 8.0, 8.0))
        if self._can_lose(servers):
            for server in sorted(servers, key=lambda server: server not in self._voters):
                if self._can_lose([server]):
                    self._lose(server, how)
                    self._watch(pause * self._rng.random())

    def _leave(self) -> None:
        """Let a server leave, if enough others work: it gives up its vote even below the minimum, as it was told to."""
        server = self._rng.choice(self._working())
        if len(self._working()) > self._minimum and server.agent is not None:
            self._trace(f"{server.name} leaves")
            server.agent.leaving.leave()
            while server.is_up:
                self._watch(1.0)
            self._lost.append(server)

    def _repair(self) -> None:
        self._trace("all servers return")
        self.cluster.mend()
        for server in self._lost:
            if not server.is_up:
                server.start()
        self._lost.clear()

    def _transfer(self) -> None:
        self._trace("the leadership is transferred")
        self._request("POST", "/v1/operator/raft/transfer-leader")

    def _restore(self) -> None:
        self._trace("the first snapshot is restored")
        self._request("PUT", "/v1/snapshot", self._archive)

    def _switch_off(self) -> None:
        """Switch the zones off, and on again when all servers vote."""
        # Without zones, a lost server keeps its vote or not by other rules of autopilot, which _problem does not have.
        self._repair()
        self._settle()
        settings = self._request("GET", _SETTINGS).json()
        for tag in ("", "zone"):
            self._trace(f"the tag is set to {tag!r}")
            self._request("PUT", _SETTINGS, {**settings, "RedundancyZoneTag": tag})
            self._is_on = bool(tag)
            self._settle()

    # ---- invariants ----

    def _watch(self, seconds: float) -> None:
        """Let the time pass, and check each change of the voters when the leader makes it."""
        end = self.clock.now + seconds
        while (due := self.clock.next_time()) is not None and due <= end:
            self.clock.step()
            leader = self.cluster.leader()
            if leader is not None and leader.agent is not None:
                group = leader.agent.server.consensus.configuration
                if group is not self._seen:
                    self._seen = group
                    ids = {member.id for member in group.servers if member.suffrage == Suffrage.VOTER}
                    self._check_change([server for server in self.cluster.servers if server.node_id in ids])
        self.clock.run_until(end)

    def _check_change(self, voters: list[MemoryAgent]) -> None:
        before, self._voters = self._voters, voters
        if voters == before:
            return
        self._changes += 1
        text = f"the voters become {[server.name for server in voters]}"
        self._trace(text)
        if len(voters) < min(self._minimum, len(before)):
            raise InvariantViolated("enough_voters_remain", text)
        if not self._can_lose([]) and self.clock.now - self._lost_at > UNNOTICED_SECONDS:
            raise InvariantViolated("changes_keep_the_quorum", f"{text}, without {[one.name for one in self._lost]}")
        if not all(server in self._zones for server in voters):
            raise InvariantViolated("replicas_do_not_vote", text)

    def _request(self, method: str, target: str, body: Body = b"") -> Response:
        """Send a request to a working server, until it succeeds."""
        deadline = self.clock.now + SETTLING_SECONDS
        while (response := self._rng.choice(self._working()).ask(method, target, body)).status != 200:
            if self.clock.now >= deadline:
                raise InvariantViolated("cluster_survives", f"{method} {target}: {response.text}")
            self._watch(1.0)
        return response

    def _settle(self) -> None:
        """Wait until the voters are right. Then a write must succeed."""
        deadline = self.clock.now + SETTLING_SECONDS
        self._watch(1.0)
        while problem := self._problem():
            if self.clock.now >= deadline:
                raise InvariantViolated("each_zone_has_its_voter", problem)
            self._watch(1.0)
        self._request("PUT", "/v1/kv/zones")

    def _problem(self) -> str:
        """What is wrong with the voters; empty if nothing is."""
        leader, working = self.cluster.leader(), self._working()
        if leader is None or leader.agent is None or leader in self._lost:
            return "there is no leader"
        ids = {member.id for member in leader.agent.server.consensus.configuration.servers}
        if missing := [server.name for server in working if server.node_id not in ids]:
            return f"{missing} are not in the Raft group"
        voters = [server for server in self._voters if server in working]
        names = [server.name for server in voters]
        zones = {zone for server, zone in self._zones.items() if zone and server.node_id in ids}
        places = max(self._minimum, len(zones) + sum(not self._zones[server] for server in working))
        expected = min(places, len(working)) if self._is_on else len(working)
        if len(voters) != expected or len(self._voters) > max(places, expected):
            return f"of {len(self._voters)} voters, {names} work, and {expected} should"
        votes = Counter(self._zones[server] for server in voters)
        most = max(count for zone, count in votes.items() if zone)
        for server in working:
            zone = self._zones[server]
            if server not in voters and (not zone or votes[zone] < max(1, most - 1)):
                return f"{server.name} should be among the voters {names}"
        return ""
