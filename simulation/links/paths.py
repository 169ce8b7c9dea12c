"""Connections and servers that stop working without a word, while others would work; and links that are only slow."""

import json
from collections.abc import Iterable

from simulation.invariants import InvariantViolated
from simulation.links.scenario import MANAGEMENT, TOKEN_TTL, LinkScenario, names
from simulation.links.watchers import LinkWatchers
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import MemoryAgent

#: Seconds from the first request until one succeeds, and from a change until all watchers have it.
PATH_SECONDS, WATCHER_SECONDS = 10.0, 30.0
#: The most calls a second that the watchers of one agent may cause while there is no leader.
CALLS_MAX = 5.0
#: The longest round trips that the manual allows, within a datacenter and between two.
LAN_ROUND_TRIP_MAX, WAN_ROUND_TRIP_MAX = 3.0, 4.0
#: The same within a datacenter that gossips over TLS. That transport gives a packet two seconds.
TLS_GOSSIP_ROUND_TRIP_MAX = 1.5


def _server_of(agent: MemoryAgent, servers: list[MemoryAgent]) -> MemoryAgent:
    """Return the one of a datacenter's servers that an agent prefers."""
    assert agent.agent is not None
    first = agent.agent.routing.router.servers_of(servers[0].configuration["datacenter"])[0]
    return next(server for server in servers if server.node_id == first.id)


class LocalPath(LinkScenario):
    """
    The rules C{working_paths_are_used}, C{slow_paths_work}, C{no_watcher_stays_behind} and C{no_storm}, within a
    datacenter.
    """

    def run(self) -> None:
        self._target = self.datacenters[-1]
        self._watchers = watchers = LinkWatchers(self, self._target)
        self._client = self.cluster.start()["client1"]
        watchers.start()
        self.cluster.advance(2.0)
        if early := watchers.select(changed=True):
            raise InvariantViolated("watchers_can_fail", f"{early} show the change before it is made")
        self.cluster.advance(self.rng.uniform(15.0, 30.0))
        self._server = _server_of(self._client, self.servers())
        lost = getattr(self, f"_{self.fault}")()
        if self.fault == "no_leader":
            return
        # Requests make an agent notice a fault. An agent that only watches must do so, too.
        if self.fault.startswith("slow"):
            self._check_patient_requests()
        elif self.rng.random() < 0.5 and (lost is None or not lost.leads):
            self.notes.append("with requests")
            self._check_requests()
        watchers.change(next(server for server in self.servers(self._target) if server is not lost))
        self.cluster.advance(WATCHER_SECONDS)
        self._check_watchers(excused=["token"])
        for seconds in (TOKEN_TTL, 150.0 if self.rng.random() < 0.2 else 0.0):  # then the agent chooses a server anew
            self.cluster.advance(seconds)
            self._check_watchers()

    def _check_watchers(self, excused: Iterable[str] = ()) -> None:
        if behind := [name for name in self._watchers.select(changed=False) if name not in excused]:
            raise InvariantViolated("no_watcher_stays_behind", f"these lack the change: {'; '.join(behind)}")

    def _check_requests(self) -> None:
        """Send one kind of request each second. A write that was sent into the fault may go on waiting."""
        method, path = self.rng.choice((("GET", "kv/first?"), ("PUT", "kv/first?"), ("GET", "health/service/x?cached")))
        problems = [f"{method} {path} has no response"]

        def record(response: Response) -> None:
            problems.append("" if response.status == 200 else f"{method} {path} fails: {response.body!r}")

        def send() -> None:
            if all(problems):
                request = self._client.request(method, f"/v1/{path}&dc={self._target}", b"", MANAGEMENT)
                request.addCallbacks(record, lambda stopped: None)
                self.clock.callLater(1.0, send)

        send()
        self.require("working_paths_are_used", PATH_SECONDS, lambda: problems[-1] if all(problems) else "")

    def _check_patient_requests(self) -> None:
        """Send requests one after another, with pauses in which an agent forgets the round trip."""
        for _ in range(4):
            agent, method = self.rng.choice((self._client, self._server)), self.rng.choice(("GET", "PUT"))
            request = agent.request(method, f"/v1/kv/first?dc={self._target}", b"", MANAGEMENT)
            if (response := self.cluster.result(request, 60.0)).status != 200:
                raise InvariantViolated("slow_paths_work", f"{method} fails at {agent.name}: {response.body!r}")
            self.cluster.advance(self.rng.choice((0.0, 0.3, 2.0, 35.0)))

    def _slow_down(self, near: list[str], far: list[str], longest: float) -> None:
        round_trip = self.rng.uniform(longest / 2, longest)
        self.notes.append(f"round trip {round_trip:.2f} s")
        self.wire.limit(near, far, 1000, round_trip)

    # Each fault returns the server that has lost its group, if there is one.

    def _forget_client(self) -> None:
        self.wire.forget([self._client.name], self.cluster.agents)

    def _forget_all(self) -> None:
        self.wire.forget(self.cluster.agents, self.cluster.agents)

    def _silent_server(self) -> None:
        """Only the client agent cannot reach its server, so gossip reports nothing."""
        self.wire.part([self._client.name], [self._server.name])

    def _slow_client(self) -> None:
        longest = TLS_GOSSIP_ROUND_TRIP_MAX if "transports" in self._client.configuration else LAN_ROUND_TRIP_MAX
        self._slow_down([self._client.name], names(self.servers()), longest)

    def _cut_off_server(self) -> MemoryAgent:
        self.wire.part([self._server.name], names(self.servers()))
        return self._server

    def _no_leader(self) -> None:
        def count_calls() -> int:
            return sum(sum(server.agent.delegate.door.asked.values()) for server in self.servers() if server.agent)

        self.wire.part(*([name] for name in names(self.servers())))
        self.cluster.advance(30.0)
        before = count_calls()
        self.cluster.advance(60.0)
        if (rate := (count_calls() - before) / 60.0) > CALLS_MAX:
            raise InvariantViolated("no_storm", f"the servers get {rate:.1f} calls a second")
        if self._client.ask("GET", "/v1/kv/first?stale").status != 200:
            raise InvariantViolated("no_storm", "a stale read fails")


class RemotePath(LocalPath):
    """The same rules for another datacenter."""

    datacenters = ("dc1", "dc2")

    def _forget_wan(self) -> None:
        self.wire.forget(names(self.servers()), names(self.servers("dc2")))

    def _slow_wan(self) -> None:
        self._slow_down(names(self.servers()), names(self.servers("dc2")), WAN_ROUND_TRIP_MAX)

    def _server_without_wan(self) -> None:
        self.wire.part([self._server.name], names(self.servers("dc2")))

    def _cut_off_remote_server(self) -> MemoryAgent:
        remote = _server_of(self._server, self.servers("dc2"))
        self.wire.part([remote.name], names(self.servers("dc2")))
        return remote


class PeeringPath(LinkScenario):
    """The rule C{working_paths_are_used} for the stream between two peers."""

    datacenters = ("dc1", "dc2")

    def run(self) -> None:
        for agent in self.cluster.agents.values():
            agent.configuration.pop("retry_join_wan", None)
            agent.configuration["primary_datacenter"] = agent.configuration["datacenter"]
        self.cluster.start()
        accepting, dialing = ends = self.cluster.clients
        token = json.loads(self.write(accepting, "peering/token", {"PeerName": "peer"}, "POST").body)
        self.write(dialing, "peering/establish", {"PeerName": "peer", **token}, "POST")
        exporting, importing = self.rng.sample(ends, 2)
        services = [{"Name": "db", "Consumers": [{"Peer": "peer"}]}]
        self.write(exporting, "config", {"Kind": "exported-services", "Name": "default", "Services": services})
        self.cluster.advance(self.rng.uniform(15.0, 30.0))
        self.wire.forget(names(self.servers()), names(self.servers("dc2")))
        self.write(exporting, "catalog/register", {"Node": "n", "Address": "192.0.2.1", "Service": {"Service": "db"}})

        def problem() -> str:
            body = importing.ask("GET", "/v1/catalog/service/db?peer=peer").body
            return "" if b"192.0.2.1" in body else "the peer lacks a new instance"

        self.require("working_paths_are_used", PATH_SECONDS, problem)
