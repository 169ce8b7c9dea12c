"""
Simulates whole agents as L{simulation.agents} does, and also stops their servers by signals, so that these hand their
client agents over under all the other faults. It is a world of its own, so that the seeds of that one keep their
histories. When the faults have ended, it stops a follower and the leader close together.
"""

from random import Random

from twisted.python.failure import Failure

from simulation.agents import CHECK_SECONDS, AgentsWorld
from simulation.invariants import InvariantViolated
from txconsul.agent.server.delegate import ServerDelegate
from txconsul.testing.memory_agent import MemoryAgent

#: The average seconds between two stops.
PAUSE_SECONDS = 4.0
#: The initial number of client agents.
CLIENT_AGENTS = 3
#: How long a stop may take, and its hand-over of client agents.
STOP_SECONDS, HAND_OVER_SECONDS = 30.0, 15.0
#: How long a hand-over may go on after a second signal.
HURRIED_SECONDS = 2 * CHECK_SECONDS
#: Without faults, a stopping leader has a successor after so many seconds. An election timeout takes longer.
SUCCESSOR_SECONDS = 0.5


class RestartsWorld(AgentsWorld):
    """@ivar hand_overs: how many hand-overs of client agents have begun, and were not ended by a signal or a kill."""

    kind = "restarts"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: the initial number of servers, or None for three."""
        super().__init__(seed, servers or 3, CLIENT_AGENTS)
        self.hand_overs = 0
        self._stop_rng = Random(f"stops {seed}")
        self._stopping: dict[str, object] = {}
        self.clock.callLater(self._stop_rng.uniform(0.0, PAUSE_SECONDS), self._stop_server)

    def run(self, until: float | None = None) -> None:
        super().run(until)
        if until is None or self.clock.now < until:
            self._stop_follower_and_leader()

    def _stop_follower_and_leader(self) -> None:
        """Check that the leadership goes to a server that stays, whether the follower still stops or has ended."""
        leader, rng = self.cluster.leader(), self._stop_rng
        assert leader is not None
        assert leader.agent is not None
        voters = leader.agent.server.consensus.core.members.voters
        followers = [one for one in self.cluster.servers if one is not leader and one.is_up and one.node_id in voters]
        if len(followers) < 2:
            return
        follower = followers.pop(rng.randrange(len(followers)))
        _Stop(self, follower)
        self.clock.run_until(self.clock.now + rng.choice((0.01, 0.1, 1.0)) * rng.random())
        _Stop(self, leader)
        deadline = self.clock.now + SUCCESSOR_SECONDS
        while not any(one.agent is not None and one.agent.server.consensus.is_leader for one in followers):
            if self.clock.now >= deadline:
                text = f"{leader.name} stops just after {follower.name}, and has no successor in {SUCCESSOR_SECONDS} s"
                raise InvariantViolated("stopping_leader_has_successor", text, (leader.name,))
            self.clock.run_until(self.clock.now + SUCCESSOR_SECONDS / 50)

    def _stop_server(self) -> None:
        """Send a server a signal, and sometimes a second one or a kill. It is restarted like any stopped agent."""
        if self.clock.now >= self.until:
            return
        rng = self._stop_rng
        self.clock.callLater(rng.expovariate(1 / PAUSE_SECONDS), self._stop_server)
        server = rng.choice([*filter(self._has_clients, self.cluster.servers)] or self.cluster.servers)
        if server.agent is None or server.is_paused or self._stopping.get(server.name) is server.agent:
            return
        self._stopping[server.name] = server.agent
        stop = _Stop(self, server)
        if interruption := rng.choice((None, None, None, stop.signal_again, stop.signal_again, stop.kill)):
            self.clock.callLater(rng.choice((0.3, 1.5)) * rng.random(), interruption)

    def _has_clients(self, server: MemoryAgent) -> bool:
        """Return whether a client agent is connected to a server."""
        if server.agent is None or not isinstance(server.agent.delegate, ServerDelegate):
            return False
        hosts = {connection.client for connection in server.agent.delegate.port.port.connections}
        return any(client.address in hosts for client in self.cluster.clients)


class _Stop:
    """Stops one server by a signal, and checks that this ends in time. Time in which it is paused does not count."""

    def __init__(self, world: RestartsWorld, server: MemoryAgent) -> None:
        assert server.agent is not None
        assert isinstance(server.agent.delegate, ServerDelegate)
        self._world, self._server, self._agent = world, server, server.agent
        self._seconds = 0.0
        self._hand_over_until = HAND_OVER_SECONDS
        self._is_handing_over = False
        clients = server.agent.delegate.clients
        clients.agents_at_once = 0
        self._run_hand_over = clients.run
        clients.run = self._hand_over  # type: ignore[method-assign]
        world.trace(f"*> {server.name} gets a signal to stop")
        server.stop().addErrback(world.failed)
        world.clock.callLater(CHECK_SECONDS, self._check)

    @property
    def _has_ended(self) -> bool:
        return self._server.agent is not self._agent

    async def _hand_over(self) -> bool:
        self._is_handing_over = True
        has_run = await self._run_hand_over()
        self._is_handing_over = False
        if has_run:
            self._world.hand_overs += 1
            self._world.trace(f"*> {self._server.name} has handed its client agents over")
        return has_run

    def signal_again(self) -> None:
        """Send a second signal, which must end the hand-over."""
        if not self._has_ended and not self._server.is_paused:
            self._world.trace(f"*> {self._server.name} gets a second signal")
            self._hand_over_until = self._seconds + HURRIED_SECONDS
            self._server.stop().addErrback(self._world.failed)

    def kill(self) -> None:
        """Kill the server in the middle of its stop."""
        if not self._has_ended:
            self._world.trace(f"*> {self._server.name} is killed while it stops")
            self._server.kill()

    def _check(self) -> None:
        if self._has_ended:
            return
        if not self._server.is_paused:
            self._seconds += CHECK_SECONDS
        if self._seconds > (self._hand_over_until if self._is_handing_over else STOP_SECONDS):
            name, activity = self._server.name, "hands its client agents over" if self._is_handing_over else "runs"
            text = f"{name} still {activity} {self._seconds:.1f} s after the signal to stop"
            self._world.failed(Failure(InvariantViolated("stops_end_in_time", text, (name,))))
        else:
            self._world.clock.callLater(CHECK_SECONDS, self._check)
